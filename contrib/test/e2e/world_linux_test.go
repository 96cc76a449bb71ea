//go:build integration

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
)

// bin is the directory that contains fleet's programs and artifacts/.
var bin string

// hangAfter is how long a command may run before a test treats it as hung. When the whole suite runs on two cores,
// a command can take twenty times as long as usual.
const hangAfter = 5 * time.Minute

// pollLimit is how long a test waits for a condition, and longTimeout is the same time as a value of --timeout. Some
// conditions take 45 seconds even on an idle computer.
const (
	pollLimit   = 3 * time.Minute
	longTimeout = "3m"
)

func TestMain(m *testing.M) {
	programs.ActAsSSH()
	os.Exit(run(m))
}

func run(m *testing.M) int {
	if lab.Available() != nil {
		return m.Run() // without a lab, each test is skipped and prints the reason
	}

	if err := lab.HideInstalled(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}

	var err error
	if bin, err = programs.Made(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}

	status := m.Run()
	if err := closeIdleHosts(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}

	return status
}

// world is a lab with a plane and a logged-in operator.
type world struct {
	t     *testing.T
	bin   string // directory of the programs that the methods run
	lab   *lab.Lab
	dir   string // home/ of the operator, and plane/ with the plane's data
	url   string
	pin   string
	args  []string // arguments of planed
	plane *exec.Cmd
	log   *lockedBuffer
	env   []string
	// silence is the limit of presence with which the plane starts.
	silence time.Duration
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func newWorld(t *testing.T) *world {
	t.Helper()
	return newWorldOf(t, bin)
}

// newWorldOf is like newWorld, but runs the programs in the given directory.
func newWorldOf(t *testing.T, binDir string) *world {
	t.Helper()
	return newWorldAt(t, binDir, func(_ context.Context, l *lab.Lab) (string, error) { return l.PlaneAddr(), nil })
}

// newWorldAt is like newWorldOf, but the plane listens at the address that at() returns.
func newWorldAt(t *testing.T, binDir string, at func(context.Context, *lab.Lab) (string, error)) *world {
	t.Helper()
	lab.Need(t)
	ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
	defer cancel()

	l, err := lab.New(ctx, t, lab.Options{Label: t.Name()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	recordCPUTime(t, l)

	addr, err := at(ctx, l)
	if err != nil {
		t.Fatal(err)
	}

	return newWorldIn(t, binDir, l, addr)
}

// newWorldIn starts a plane at an address of an existing lab, and logs in.
func newWorldIn(t *testing.T, binDir string, l *lab.Lab, addr string) *world {
	t.Helper()
	dir, err := os.MkdirTemp("/tmp", "fe2e")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })

	w := &world{t: t, bin: binDir, lab: l, dir: dir, log: &lockedBuffer{}, silence: programs.Silence}
	w.env = []string{"HOME=" + dir + "/home", "PATH=" + binDir + ":/usr/bin:/bin:/usr/sbin:/sbin", "FLEET_NO_INPUT=1",
		"FLEET_NO_MUX=1",           // otherwise, commands at a terminal would start a mux; startMux removes this variable
		"GORACE=atexit_sleep_ms=0", // with RACE=programs, each command would otherwise take a second longer
		"XDG_RUNTIME_DIR=" + dir, "LANG=C.UTF-8"}

	if err := os.MkdirAll(dir+"/home", 0o700); err != nil {
		t.Fatal(err)
	}

	listen := net.JoinHostPort(addr, "8443")
	w.url = "https://" + listen
	out := w.must("planed", "init", "--data", dir+"/plane", "--url", w.url, "--owner", "dana", "--json")

	var p wire.PlaneInitResult
	if err := json.Unmarshal([]byte(out), &p); err != nil {
		t.Fatalf("want the document of a new plane, got %v: %s", err, out)
	}

	w.pin = p.CAPin
	floor, interval := "200ms", "500ms"
	if binDir != bin { // the limit of presence of a released plane is twelve times the floor
		floor, interval = "1s", "1s"
	}

	w.args = []string{"serve", "--data", dir + "/plane", "--listen", listen, "--test-floor", floor, "--check-interval", interval}
	w.startPlane()
	t.Cleanup(w.stopPlane)

	w.must("fleet", "login", w.url, "--ca-pin", w.pin, "--invite-file", p.InviteFile, "--key", l.KeyPath())
	return w
}

func (w *world) startPlane() {
	w.t.Helper()
	w.plane = exec.Command(filepath.Join(w.bin, "planed"), w.args...)
	w.plane.Stderr = w.log
	w.plane.Env = append(slices.Clone(w.env), programs.SilenceVariable(w.silence))
	if err := w.plane.Start(); err != nil {
		w.t.Fatal(err)
	}

	w.poll("a listening plane", func() error {
		c, err := net.DialTimeout("tcp", strings.TrimPrefix(w.url, "https://"), time.Second)
		if err == nil {
			c.Close()
		}
		return err
	})
}

// setSilence restarts the plane with another limit of presence.
func (w *world) setSilence(limit time.Duration) {
	w.t.Helper()
	w.stopPlane()
	w.silence = limit
	w.startPlane()
}

func (w *world) stopPlane() { w.endPlane(syscall.SIGTERM) }

func (w *world) endPlane(sig syscall.Signal) {
	if w.plane == nil {
		return
	}
	w.plane.Process.Signal(sig)
	w.plane.Wait()
	w.lab.Charge(w.plane.ProcessState)
	w.plane = nil
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) poll(what string, f func() error) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.t.Context()), pollLimit)
	defer cancel()
	if err := lab.Poll(ctx, f); err != nil {
		w.t.Fatalf("waiting for %s: %v", what, err)
	}
}

// w.nothing runs a script repeatedly until its output is empty, because the files and processes
// of an agent disappear shortly after the agent has ended.
func (w *world) nothing(h *lab.Host, account, script string) {
	w.t.Helper()
	w.poll("files and processes to disappear", func() error {
		if left := strings.TrimSpace(w.sh(h, account, script+"; true")); left != "" {
			return errors.New(left)
		}
		return nil
	})
}

// result is the output and the exit code of a program.
type result struct {
	out, err string
	exit     int
}

func (r result) String() string {
	return fmt.Sprintf("exit %d\nstdout: %s\nstderr: %s", r.exit, r.out, r.err)
}

func (w *world) cmd(ctx context.Context, name string, args ...string) *exec.Cmd {
	c := exec.CommandContext(ctx, filepath.Join(w.bin, name), args...)
	c.Env = w.env
	// If the program still runs at the deadline, SIGQUIT makes it print its goroutines.
	c.Cancel = func() error {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return c.Process.Signal(syscall.SIGQUIT)
		}
		return c.Process.Kill()
	}
	c.WaitDelay = 5 * time.Second
	return c
}

func (w *world) run(name string, args ...string) result { return w.input("", name, args...) }

func (w *world) input(stdin, name string, args ...string) result {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.t.Context()), hangAfter)
	defer cancel()

	c := w.cmd(ctx, name, args...)
	var out, errOut bytes.Buffer
	c.Stdin, c.Stdout, c.Stderr = strings.NewReader(stdin), &out, &errOut
	err := c.Run()
	w.lab.Charge(c.ProcessState)

	_, ok := errors.AsType[*exec.ExitError](err)
	if err != nil && !ok {
		w.t.Fatalf("%s %v: running the command: got %v, want an exit status", name, args, err)
	}
	if ctx.Err() != nil {
		w.t.Fatalf("%s %v hangs: %s", name, args, errOut.String())
	}

	return result{out.String(), errOut.String(), c.ProcessState.ExitCode()}
}

func (w *world) must(name string, args ...string) string {
	w.t.Helper()
	r := w.run(name, args...)
	if r.exit != 0 {
		w.t.Fatalf("%s %s: run(name, args): got %s, want exit 0", name, strings.Join(args, " "), r)
	}
	return r.out
}

// w.fails runs fleet, which must fail with this exit code and these words on standard error.
func (w *world) fails(exit int, words string, args ...string) result {
	w.t.Helper()
	r := w.run("fleet", args...)
	if r.exit != exit || !strings.Contains(r.err, words) {
		w.t.Errorf("fleet %s: want exit %d and %q: %s", strings.Join(args, " "), exit, words, r)
	}
	return r
}

func (w *world) host(spec lab.HostSpec) *lab.Host {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), hangAfter)
	defer cancel()

	if spec.Name == "" {
		spec.Name = "h1"
	}
	if spec.Accounts == nil {
		spec.Accounts = []lab.Account{{Name: "dana"}}
	}

	h, err := w.lab.Host(ctx, spec)
	if err != nil {
		w.t.Fatal(err)
	}

	return h
}

// sh runs a script on a host as an account, without SSH.
func (w *world) sh(h *lab.Host, account, script string) string {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.t.Context()), hangAfter)
	defer cancel()
	out, err := h.Exec(ctx, account, "sh", "-c", script)
	if err != nil {
		w.t.Fatalf("%s: Exec failed: %v, output %s", script, err, out)
	}
	return out
}

// damageBeyondRepair runs `script`, which damages `file`, in the data directory of dana's running agent. It first deletes
// the file's copy, under the lock that a repair takes. The agent could otherwise undo the damage at any moment.
func (w *world) damageBeyondRepair(h *lab.Host, data, file, script string) {
	w.t.Helper()
	w.sh(h, "dana", "cd "+data+" && flock credential.lock sh -c 'rm -f "+file+".copy; "+script+"'")
}

// awaitRotated waits until the account's agent has rotated its credential, and has no rotation under way. The plane shows
// a new generation before the agent has renamed its files.
func (w *world) awaitRotated(h *lab.Host, account string) {
	w.t.Helper()
	w.nothing(h, account, "cd ~/.local/share/fleet-agent/* && [ -e credential.previous ] && [ ! -e credential.next ] || echo the rotation has not ended")
}

// awaitSSHD waits until the host's SSH server listens on the port, because systemctl restart returns earlier.
func (w *world) awaitSSHD(h *lab.Host, port string) {
	w.t.Helper()
	w.nothing(h, "root", "ss -Hltn 'sport = :"+port+"' | grep -q . || echo sshd does not listen")
}

func (w *world) fingerprint(h *lab.Host) string {
	w.t.Helper()
	for _, k := range h.HostKeys() {
		if strings.HasPrefix(k, "ssh-ed25519 ") {
			c := exec.Command("ssh-keygen", "-lf", "-")
			c.Stdin = strings.NewReader(k + "\n")
			out, err := c.Output()
			if err != nil {
				w.t.Fatal(err)
			}
			return strings.Fields(string(out))[1]
		}
	}

	w.t.Fatal("no ed25519 host key")
	return ""
}

// dest returns the arguments that select an account on a host.
func (w *world) dest(h *lab.Host, account string) []string {
	return []string{account + "@" + h.Addr(), "-i", w.lab.KeyPath()}
}

func (w *world) installArgs(h *lab.Host, account, name string, more ...string) []string {
	a := append([]string{"install"}, w.dest(h, account)...)
	return append(append(a, "--name", name, "--fingerprint", w.fingerprint(h)), more...)
}

func (w *world) install(h *lab.Host, account, name string, more ...string) wire.InstallResult {
	w.t.Helper()
	out := w.must("fleet", w.installArgs(h, account, name, append(more, "--json")...)...)
	var doc wire.InstallResult
	if err := json.Unmarshal([]byte(out), &doc); err != nil {
		w.t.Fatal(err)
	}
	return doc
}

func (w *world) show(name string) wire.Machine {
	w.t.Helper()
	var m wire.Machine
	if err := json.Unmarshal([]byte(w.must("fleet", "show", name, "--json")), &m); err != nil {
		w.t.Fatal(err)
	}
	return m
}

// present returns the record of a machine that must be present.
func (w *world) present(name string) wire.Machine {
	w.t.Helper()
	m := w.show(name)
	if m.Presence != wire.Present {
		w.t.Fatalf("%s is not present: %+v", name, m)
	}
	return m
}

// awaitCheckIn waits for the machine's next check-in, and returns its record. A machine stays present through a reboot, so
// its presence does not show that it has returned.
func (w *world) awaitCheckIn(name string) (m wire.Machine) {
	w.t.Helper()
	since := time.Now()
	w.poll("a check of "+name, func() error {
		if m = w.show(name); m.LastCheck == nil || !m.LastCheck.After(since) {
			return fmt.Errorf("the last check was at %v", m.LastCheck)
		}
		return nil
	})
	return m
}

func (w *world) machines() []wire.Machine {
	w.t.Helper()
	var m wire.Machines
	if err := json.Unmarshal([]byte(w.must("fleet", "ls", "--json")), &m); err != nil {
		w.t.Fatal(err)
	}
	return m.Machines
}
