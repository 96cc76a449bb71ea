//go:build integration

package e2e

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/mux/frontend"
	"fleet.example/fleet/core/protocol/wire"
)

// startMux makes the world's commands share connections, and starts the mux.
func (w *world) startMux() {
	w.t.Helper()
	w.startMuxIn(w.dir + "/run")
}

// startMuxIn is like startMux, with the mux's socket in a new directory.
func (w *world) startMuxIn(dir string) {
	w.t.Helper()
	w.allowMuxesIn(dir)
	w.must("fleet", "mux", "start")
}

// allowMuxesIn lets the world's commands start muxes, with their sockets in a new directory.
func (w *world) allowMuxesIn(dir string) {
	w.t.Helper()
	w.env = append(slices.DeleteFunc(slices.Clone(w.env), func(v string) bool { return v == "FLEET_NO_MUX=1" }),
		"XDG_RUNTIME_DIR="+dir)
	if err := os.Mkdir(dir, 0o700); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(w.stopMuxes)
}

func (w *world) stopMuxes() {
	w.t.Helper()
	m := w.mux()
	w.must("fleet", "mux", "stop")
	if m.PID > 0 {
		w.ended(m.PID)
	}
}

func (w *world) mux() wire.MuxStatus {
	w.t.Helper()
	var m wire.MuxStatus
	if err := json.Unmarshal([]byte(w.must("fleet", "mux", "status", "--json")), &m); err != nil {
		w.t.Fatal(err)
	}
	return m
}

func (w *world) ended(pid int) {
	w.t.Helper()
	w.poll(fmt.Sprintf("the end of process %d", pid), func() error {
		if syscall.Kill(pid, 0) == nil {
			return fmt.Errorf("it still runs")
		}
		return nil
	})
}

func (w *world) sshConnections(h *lab.Host) int {
	w.t.Helper()
	return strings.Count(w.sh(h, "root", "ps -C sshd -o args= || true")+"\n", "sshd: dana\n") +
		strings.Count(w.sh(h, "root", "ps -C sshd -o args= || true"), "sshd: dana@")
}

// runsItself reports whether the process of a command is still the program fleet. If it is, fleet has passed the
// command to the mux. Otherwise, fleet has replaced itself with fleet-host to run the command.
func runsItself(c *exec.Cmd) bool {
	program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", c.Process.Pid))
	return err == nil && filepath.Base(program) == "fleet"
}

// late reports whether a command has run so long that fleet may have stopped waiting for the mux. fleet then hands the
// command to fleet-host.
func late(began time.Time) bool { return time.Since(began) >= frontend.BeginTimeout }

func TestCommandsShareOneConnection(t *testing.T) { // R5, R31, R32
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box")
	w.startMux()

	// All commands share one connection, also when they run at once.
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if r := w.run("fleet", "exec", "box", "--", "echo", "hello"); r.out != "hello\n" || r.exit != 0 {
				t.Errorf(`want the output "hello" and exit 0, got %s`, r)
			}
		})
	}
	wg.Wait()
	var m wire.MuxStatus
	w.poll("one idle connection", func() error {
		m = w.mux()
		if len(m.Connections) != 1 || m.Connections[0].State != wire.MuxConnected || m.Connections[0].Clients != 0 || w.sshConnections(h) != 1 {
			return fmt.Errorf("%+v, %d connections at the host", m, w.sshConnections(h))
		}
		return nil
	})

	// The mux itself runs the command and passes on output, signals, input and the exit code.
	if r := w.run("fleet", "exec", "box", "--", "sh", "-c", "echo out; echo err >&2; kill -KILL $$"); r.out != "out\n" || r.err != "err\n" || r.exit != 137 {
		t.Errorf(`want "out", "err" and exit 137, got %s`, r)
	}

	told := w.cmd(t.Context(), "fleet", "exec", "box", "--", "sh", "-c", "trap 'echo caught; exit 9' TERM; echo ready; while :; do sleep 0.05; done")
	var said lockedBuffer
	told.Stdout = &said
	began := time.Now()
	if err := told.Start(); err != nil {
		t.Fatal(err)
	}

	w.poll("the command to start", func() error {
		if said.String() != "ready\n" {
			return fmt.Errorf("%q", said.String())
		}
		return nil
	})

	if !runsItself(told) && !late(began) {
		t.Error("fleet-host runs the command, although there is a mux")
	}

	told.Process.Signal(syscall.SIGTERM)
	if told.Wait(); told.ProcessState.ExitCode() != 9 || said.String() != "ready\ncaught\n" {
		t.Errorf("want exit 9 after the signal was caught, got %v: %q", told.ProcessState, said.String())
	}

	// Input, output and exit codes arrive unchanged.
	if r := w.input("in\x00put", "fleet", "exec", "-i", "box", "--", "sh", "-c", "cat; echo err >&2; exit 3"); r.out != "in\x00put" ||
		r.err != "err\n" || r.exit != 3 {
		t.Errorf(`want the unchanged input, "err" on standard error and exit 3, got %s`, r)
	}

	// After a restart of the agent, the mux's tokens are invalid and its spare streams are closed. Commands must
	// still work.
	w.must("fleet", "restart", "box")
	if r := w.run("fleet", "exec", "box", "--", "echo", "again"); r.out != "again\n" {
		t.Errorf(`want the output "again", got %s`, r)
	}
	w.must("fleet", "stop", "box")
	w.poll("the stopped agent to refuse commands", func() error { // the agent runs commands until its last check-in has ended
		if r := w.run("fleet", "exec", "box", "--", "true"); r.exit != 255 || !strings.Contains(r.err, "stopped") {
			return fmt.Errorf("%s", r)
		}
		return nil
	})
	w.must("fleet", "start", "box")
	w.must("fleet", "exec", "box", "--", "true")
	if again := w.mux(); again.PID != m.PID || len(again.Connections) != 1 {
		t.Errorf("want the same mux with one connection, got %+v", again)
	}

	// Running commands survive a killed mux. Without a terminal, later commands ignore the
	// stale socket and connect directly instead of starting a new mux.
	counting := w.cmd(t.Context(), "fleet", "exec", "box", "--", "sh", "-c", "i=0; while [ $i -lt 40 ]; do echo $i; i=$((i+1)); sleep 0.02; done; exit 5")
	var counted lockedBuffer
	counting.Stdout = &counted
	if err := counting.Start(); err != nil {
		t.Fatal(err)
	}

	w.poll("some output", func() error {
		if !strings.Contains(counted.String(), "5\n") {
			return fmt.Errorf("%q", counted.String())
		}
		return nil
	})

	reading := w.cmd(t.Context(), "fleet", "exec", "-i", "--env", "A=b", "box", "--", "sh", "-c", "read a; echo $A $a; read b; echo $b; cat; exit 4")
	var read lockedBuffer
	reading.Stdout = &read

	typed, err := reading.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}

	began = time.Now()
	if err := reading.Start(); err != nil {
		t.Fatal(err)
	}

	io.WriteString(typed, "one\n")
	w.poll("the first line of input", func() error {
		if read.String() != "b one\n" {
			return fmt.Errorf("%q", read.String())
		}
		return nil
	})

	if !runsItself(reading) && !late(began) {
		t.Error("fleet-host runs the command that reads input, although there is a mux")
	}

	// A watch, an attached session and a forward also survive a killed mux.
	w.sh(h, "dana", "mkdir watched")
	mint := strings.TrimSpace(w.sh(h, "root", "find /run/user -name mint.sock"))
	s := w.detach("box", "until [ -e watched/end ]; do sleep 0.05; done; echo end")
	type job struct {
		*exec.Cmd
		out lockedBuffer
	}

	begin := func(args ...string) *job {
		l := &job{Cmd: w.cmd(t.Context(), "fleet", args...)}
		l.Stdout = &l.out
		if err := l.Start(); err != nil {
			t.Fatal(err)
		}
		return l
	}

	says := func(l *job, words string) {
		t.Helper()
		w.poll(words, func() error {
			if !strings.Contains(l.out.String(), words) {
				return fmt.Errorf("%q", l.out.String())
			}
			return nil
		})
	}

	watching, forwarding, attached := begin("file", "watch", "--json",
		"box:watched"), begin("forward", "--json", "box", "0:"+mint), begin("attach", "box", s.ID)
	says(watching, "ready")
	says(forwarding, "\n")

	var port wire.PortForward
	if err := json.Unmarshal([]byte(forwarding.out.String()), &port); err != nil {
		t.Fatal(err)
	}

	reaches := func() {
		t.Helper()
		w.poll("the forward", func() error {
			c, err := net.Dial("tcp", port.ListenAddr)
			if err != nil {
				return err
			}
			defer c.Close()

			c.SetDeadline(time.Now().Add(20 * time.Second))
			io.WriteString(c, "GET /v1/status HTTP/1.1\r\nHost: a\r\n\r\n")
			b := make([]byte, 12)
			if _, err := io.ReadFull(c, b); err != nil || string(b) != "HTTP/1.1 200" {
				return fmt.Errorf("%q %v", b, err)
			}

			return nil
		})
	}

	reaches()
	// The remote command starts to read its input only after the mux was killed, so that a lot of input is still in
	// transit when the mux dies.
	feeding := w.cmd(t.Context(), "fleet", "exec", "-i", "box", "--", "sh", "-c", "until [ -e watched/end ]; do sleep 0.05; done; cat")
	var fed lockedBuffer
	input := make([]byte, 3<<20)
	rand.Read(input)

	left := &countingReader{r: bytes.NewReader(input)}
	feeding.Stdin, feeding.Stdout = left, &fed
	if err := feeding.Start(); err != nil {
		t.Fatal(err)
	}

	w.poll("input on its way", func() error {
		if n := left.n.Load(); n < 400<<10 {
			return fmt.Errorf("%d bytes", n)
		}
		return nil
	})

	syscall.Kill(m.PID, syscall.SIGKILL)
	w.ended(m.PID)
	reaches()
	w.sh(h, "dana", "touch watched/end")
	says(watching, `"created"`)
	if err := attached.Wait(); err != nil || attached.out.String() != "end\n" {
		t.Errorf("an attached session: want the output \"end\", got %q: %v", attached.out.String(), err)
	}

	if err := feeding.Wait(); err != nil || fed.String() != string(input) {
		t.Errorf("a command with much input: want all %d bytes once, got %d: %v", len(input), len(fed.String()), err)
	}

	io.WriteString(typed, "two\nthree")
	typed.Close()
	if reading.Wait(); reading.ProcessState.ExitCode() != 4 || read.String() != "b one\ntwo\nthree" {
		t.Errorf("a command that reads input: want exit 4 and every line once, got %v: %q", reading.ProcessState, read.String())
	}

	for _, l := range []*job{watching, forwarding} {
		l.Process.Signal(syscall.SIGINT)
		l.Wait()
	}

	var want strings.Builder
	for i := range 40 {
		fmt.Fprintln(&want, i)
	}

	if counting.Wait(); counting.ProcessState.ExitCode() != 5 || counted.String() != want.String() {
		t.Errorf("want exit 5 and every number once, got %v: %q", counting.ProcessState, counted.String())
	}

	w.must("fleet", "exec", "box", "--", "true")
	if again := w.mux(); !again.ForScripts {
		t.Errorf("want only a script's mux without a terminal, got %+v", again)
	}

	w.stopMuxes()
	w.must("fleet", "mux", "start")
	w.must("fleet", "exec", "box", "--", "true")

	// The link of the machine changes while a command runs. The command continues over the old
	// connection, and fleet prints how many commands still use it.
	long := w.cmd(t.Context(), "fleet", "exec", "box", "--", "sh", "-c", "while [ ! -e gone ]; do sleep 0.05; done; echo end")
	var out lockedBuffer
	long.Stdout = &out
	if err := long.Start(); err != nil {
		t.Fatal(err)
	}
	w.poll("the command to be attached", func() error {
		if c := w.mux().Connections; len(c) != 1 || c[0].Clients != 1 {
			return fmt.Errorf("%+v", c)
		}
		return nil
	})
	other := "ssh://dana@" + h.Addr()
	r := w.run("fleet", "host", "link", "box", other, "-i", w.lab.KeyPath())
	if r.exit != 0 || !strings.Contains(r.err, "still use the connection to dana@") {
		t.Errorf("want exit 0 and a notice that commands still use the old connection, got %s", r)
	}
	w.must("fleet", "exec", "box", "--", "touch", "gone")
	if err := long.Wait(); err != nil || out.String() != "end\n" {
		t.Errorf(`want a successful command with the output "end", got %v: %q`, err, out.String())
	}

	// Removing a pin closes the connections that used it.
	w.must("fleet", "trust", "rm", h.Addr())
	w.fails(255, "host key unknown", "exec", "box", "--", "true")
	w.must("fleet", append(append([]string{"trust"}, w.dest(h, "dana")...), "--fingerprint", w.fingerprint(h))...)
	w.must("fleet", "exec", "box", "--", "true")

	// Logging out closes the connections, too.
	w.must("fleet", "logout")
	w.poll("the connections to close", func() error {
		if n := w.sshConnections(h); n != 0 {
			return fmt.Errorf("%d are open", n)
		}
		return nil
	})
}

// TestMuxRunsCommandsForFleet replaces fleet-host by a program that fails, while the mux is running. The commands
// that the mux runs must still work, and all others must fail. Without any fleet-host, fleet would look for an
// installed one.
func TestMuxRunsCommandsForFleet(t *testing.T) { // R32
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box")
	own := filepath.Join(w.dir, "bin")
	w.sys("cp", "-R", bin, own)
	w.bin, w.env = own, append(w.env, "PATH="+own+":/usr/bin:/bin:/usr/sbin:/sbin")
	w.startMux()
	w.must("fleet", "exec", "box", "--", "sh", "-c", "echo text >note")

	host := filepath.Join(own, "fleet-host")
	const started = "fleet-host was started"
	if err := programs.WriteExecutable(host+".fails", []byte("#!/bin/sh\necho "+started+" >&2\nexit 1\n")); err != nil {
		t.Fatal(err)
	}

	w.sys("touch", "-r", host, host+".fails") // the mux serves only the build that it belongs to
	w.sys("ln", host, host+".away")
	w.sys("mv", host+".fails", host)

	for _, line := range []string{"exec box -- true", "exec --no-input -i --env A=b --dir / box -- true", "exec --detach box -- true",
		"ls", "ls --json", "show box", "sessions box", "logs -n 5 box", "file ls box:", "file cat box:note", "audit", "host ls", "mux status"} {
		w.poll("the mux to answer in time", func() error {
			began := time.Now()
			r := w.run("fleet", strings.Fields(line)...)
			if late(began) && strings.Contains(r.err, started) {
				return fmt.Errorf("fleet %s: %s", line, r)
			}
			if r.exit != 0 || strings.Contains(r.err, "cannot") {
				t.Errorf("fleet %s: %s", line, r)
			}
			return nil
		})
	}

	for _, line := range []string{"ls --watch", "exec --jsonl box -- true", "exec --no-mux box -- true", "exec --all -- true", "show nobox", "whoami"} {
		w.fails(1, started, strings.Fields(line)...)
	}

	if err := os.Rename(host+".away", host); err != nil {
		t.Fatal(err)
	}
}

func TestConcurrentStartsShareOneMux(t *testing.T) { // R32
	t.Parallel()
	w := newWorld(t)
	w.startMux()
	w.must("fleet", "mux", "stop")
	pids := make([]int, 12)
	var wg sync.WaitGroup
	for i := range pids {
		wg.Go(func() {
			var m wire.MuxStatus
			r := w.run("fleet", "mux", "start", "--json")
			if err := json.Unmarshal([]byte(r.out), &m); err != nil {
				t.Errorf("want a document that describes the mux, got %s", r)
			}
			pids[i] = m.PID
		})
	}
	wg.Wait()
	if slices.Sort(pids); pids[0] == 0 || pids[0] != pids[len(pids)-1] {
		t.Errorf("the commands started several muxes, with the PIDs %v", pids)
	}

	// `fleet mux stop` reports that the mux does not run any more.
	var m wire.MuxStatus
	if err := json.Unmarshal([]byte(w.must("fleet", "mux", "stop", "--json")), &m); err != nil || m.Running || m.PID != pids[0] || len(m.Connections) != 0 {
		t.Errorf("want a stopped mux without connections, got %+v %v", m, err)
	}
	w.ended(pids[0])

	// A mux exits if its socket or the directory of the socket is removed. The next `fleet mux
	// start` starts a new mux.
	for _, lose := range []func(socket string) error{os.Remove, func(socket string) error { return os.RemoveAll(filepath.Dir(socket)) }} {
		if err := json.Unmarshal([]byte(w.must("fleet", "mux", "start", "--json")), &m); err != nil || !m.Running {
			t.Fatalf("want a running mux, got %+v %v", m, err)
		}

		first := m.PID
		if err := lose(m.SocketPath); err != nil {
			t.Fatal(err)
		}

		if err := json.Unmarshal([]byte(w.must("fleet", "mux", "start", "--json")), &m); err != nil || m.PID == first {
			t.Errorf("want a new mux, got %+v %v", m, err)
		}

		w.ended(first)
		if now := w.mux(); now.PID != m.PID {
			t.Errorf("the mux is %+v, want the started one with PID %d", now, m.PID)
		}
	}
}

// TestNewerFleetReplacesMux updates an installation of fleet whose mux is running. The next
// start replaces that mux. The mux of another installation keeps running, and so does its
// command.
func TestNewerFleetReplacesMux(t *testing.T) { // R32
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box")
	w.startMux()
	old := w.mux().PID
	long := w.cmd(t.Context(), "fleet", "exec", "box", "--", "sh", "-c", "echo up; while [ ! -e go ]; do sleep 0.05; done; echo done")
	var out lockedBuffer
	long.Stdout = &out
	if err := long.Start(); err != nil {
		t.Fatal(err)
	}
	w.poll("the first line", func() error {
		if out.String() != "up\n" {
			return fmt.Errorf("%q", out.String())
		}
		return nil
	})

	// Create a second installation of the programs.
	newer := filepath.Join(w.dir, "newer")
	w.sys("cp", "-R", bin, newer)
	if err := os.Chtimes(filepath.Join(newer, "fleet-host"), time.Time{}, time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}

	// Each installation path has its own mux. The second installation therefore starts a new
	// mux and does not replace the first one.
	moved := filepath.Join(w.dir, "bin")
	if err := os.Rename(newer, moved); err != nil {
		t.Fatal(err)
	}

	run := func(args ...string) string {
		c := exec.Command(filepath.Join(moved, "fleet"), args...)
		c.Env = w.env
		b, err := c.CombinedOutput()
		if err != nil {
			t.Fatalf("cannot run the fleet of the second installation: %v: %s", err, b)
		}
		return string(b)
	}

	run("mux", "start")
	run("exec", "box", "--", "true")

	// Make the second installation newer than its running mux.
	if err := os.Chtimes(filepath.Join(moved, "fleet-host"), time.Time{}, time.Now().Add(2*time.Hour)); err != nil {
		t.Fatal(err)
	}

	var before, after wire.MuxStatus
	json.Unmarshal([]byte(run("mux", "status", "--json")), &before)
	run("mux", "start")
	json.Unmarshal([]byte(run("mux", "status", "--json")), &after)
	if before.PID == 0 || after.PID == 0 || before.PID == after.PID {
		t.Errorf("the mux has PID %d before the newer fleet and PID %d after it, want two different muxes", before.PID, after.PID)
	}

	w.ended(before.PID)
	run("exec", "box", "--", "true")
	run("mux", "stop")

	if w.mux().PID != old {
		t.Error("the mux of the other installation was replaced")
	}
	w.sh(h, "dana", "touch go")
	if err := long.Wait(); err != nil || out.String() != "up\ndone\n" {
		t.Errorf("want a successful command with its complete output, got %v: %q", err, out.String())
	}
}

// countingReader counts the bytes that were read.
type countingReader struct {
	r io.Reader
	n atomic.Int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n.Add(int64(n))
	return n, err
}
