//go:build integration

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/lab/wan"
	"fleet.example/fleet/core/protocol/wire"
)

// devBox is the machine "box", which SSH and the depot both reach through proxies.
type devBox struct {
	*world
	h          *lab.Host
	home       string // as this process sees it
	ssh, depot *wan.Proxy
}

func TestSessionCanBeLeftAndResumed(t *testing.T) { // R34, R50
	t.Parallel()
	w := newWorld(t)
	w.env = append(w.env, "TERM=xterm")
	b := devBox{world: w, h: w.host(lab.HostSpec{})}
	b.home = fmt.Sprintf("/proc/%d/root/home/dana/", b.h.PID())
	b.ssh = w.proxyTo(b.h)
	use, _ := w.startDepot()

	var err error
	if b.depot, err = wan.Listen(t.Context(), w.lab.PlaneAddr()+":0", w.lab.PlaneAddr()+":8444", wan.Profile{}); err != nil {
		t.Fatal(err)
	}
	defer b.depot.Close()

	use[2] = "https://" + b.depot.Addr()
	w.must("fleet", use...)
	w.must("fleet", "install", "ssh://dana@"+b.ssh.Addr(), "-i", w.lab.KeyPath(), "--name", "box", "--fingerprint", w.fingerprint(b.h))
	w.startMux()

	run := func(name string, test func(devBox)) {
		t.Run(name, func(t *testing.T) {
			sub := b
			sub.world = w.as(t)
			test(sub)
		})
	}

	run("names", devBox.findsSessions)
	run("two windows", devBox.followsWindowThatTypes)
	run("screen", devBox.showsSameScreenAsTmux)
	run("transcript", devBox.showsTranscript)
	run("detached queries", devBox.standsInForTerminal)
	run("forgotten output", devBox.forgetsOutputOfProgram)
	run("watched output", devBox.forgetsWatchedOutput)
	run("piped keys", devBox.takesPipedKeys)
	run("redirected output", devBox.keepsKeysFromRedirectedAttach)
	run("blind keys", devBox.discardsBlindKeys)
	run("waiting Ctrl-C", devBox.dropsCtrlCOnDetach)
	run("vim across stalls", devBox.typesLikeSSHWithTmux)
	run("replaced connection", devBox.keepsKeysOfReplacedConnection)
	run("copy beside a shell", devBox.copiesBesideShell)
	b.forwardsToThirdHost()
	b.renewsRelayAndLogin() // not a subtest, because its plane must keep running

	w.sh(b.h, "dana", "chmod 500 "+dataGlob+"/sessions") // a session then keeps only 4 MiB
	run("gap", devBox.reportsGapToPipe)
	run("every way over SSH", func(b devBox) { b.leavesInEveryWay(1, b.ssh, "--via-depot=false") })
	run("every way at the depot", func(b devBox) { b.leavesInEveryWay(2, b.depot, "--via-depot") })
	w.sh(b.h, "dana", "chmod 700 "+dataGlob+"/sessions")
	run("keys at the depot", devBox.discardsKeysTypedAtDepot)
	run("reboot", devBox.reportsReboot)
}

// leftJob records its input, and prints leftOutput bytes when the file "go" appears. The end of the input is recorded too.
const (
	leftJob = `[ ! -t 0 ] || stty raw -echo
exec 3<&0
(cat <&3; echo ended) >$1.input 2>&1 &
until [ -e go ]; do sleep 0.5; done
head -c 5000000 /dev/zero
cp $1.input $1.done`
	leftOutput = 5000000
)

// departure is one way to start a session, with one way to leave it.
type departure struct {
	start, leave string
	name, typed  string
	client       *exec.Cmd
	window       *os.File
	piped        lockedBuffer
}

func (b devBox) leavesInEveryWay(seed uint64, link *wan.Proxy, via string) {
	b.sh(b.h, "dana", "cd; rm -f go; cat >job <<'END'\n"+leftJob+"\nEND")
	random := rand.New(rand.NewPCG(seed, 0))
	starts, leaves := []string{"shell", "terminal", "pipe", "detach"}, []string{"key", "closed", "killed", "silent"}

	var all []*departure
	for _, i := range random.Perm(len(starts) * len(leaves)) {
		d := &departure{start: starts[i/len(leaves)], leave: leaves[i%len(leaves)], typed: fmt.Sprintln(random.Uint64())}
		d.name = fmt.Sprint(d.start, "-", d.leave, "-", seed)
		b.begin(d, via)
		b.depart(d)
		all = append(all, d)
	}

	link.Stall()
	defer link.Flow()

	b.sh(b.h, "dana", "touch ~/go")
	for _, d := range all {
		if mayReturn := d.start == "pipe" && (d.leave == "killed" || d.leave == "silent"); !mayReturn {
			b.awaitFile(d.name+".done", d.typed)
		}
	}

	link.Flow()
	for _, d := range all {
		got := leftOutput
		if d.start == "pipe" && d.leave == "killed" {
			got = len(b.must("fleet", "attach", "box", via, d.name, "--from", "0"))
		} else if d.start == "pipe" && d.leave == "silent" {
			d.client.Wait()
			got = len(d.piped.String())
		}
		if got != leftOutput {
			b.t.Errorf("%s: the pipe has got %d bytes", d.name, got)
		}
		b.awaitFile(d.name+".done", d.typed)
	}
}

// begin starts the job in a window, and types a line.
func (b devBox) begin(d *departure, via string) {
	job := []string{"box", via, "--name", d.name, "--", "sh", "job", d.name}
	switch d.start {
	case "shell":
		b.openWindow(d, "shell", "box", via, "--name", d.name)
		fmt.Fprintln(d.window, "exec sh job", d.name)
	case "terminal":
		b.openWindow(d, append([]string{"exec", "-t"}, job...)...)
	case "pipe":
		b.openWindow(d, append([]string{"exec", "-i"}, job...)...)
	case "detach":
		b.must("fleet", append([]string{"exec", "-t", "--detach"}, job...)...)
		b.openWindow(d, "attach", "box", via, d.name)
	}

	b.awaitFile(d.name+".input", "")
	io.WriteString(d.window, d.typed)
	b.awaitFile(d.name+".input", d.typed)
}

func (b devBox) openWindow(d *departure, args ...string) {
	ctx, cancel := context.WithTimeout(b.t.Context(), 3*pollLimit)
	d.client = b.cmd(ctx, "fleet", args...)
	if d.start == "pipe" {
		d.client.Stdout = &d.piped
	}
	b.t.Cleanup(cancel)

	master, err := pty.StartWithSize(d.client, &pty.Winsize{Rows: 24, Cols: 80})
	if err != nil {
		b.t.Fatal(err)
	}
	defer master.Close()

	fd, err := unix.FcntlInt(master.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err := errors.Join(err, unix.SetNonblock(fd, true)); err != nil { // a blocking read would keep the window open
		b.t.Fatal(err)
	}

	d.window = os.NewFile(uintptr(fd), "window")
	go io.Copy(io.Discard, d.window) // this goroutine ends when the window is closed
	b.t.Cleanup(func() {
		d.window.Close()
		d.client.Wait()
	})
}

func (b devBox) depart(d *departure) {
	switch d.leave {
	case "silent":
		return
	case "key":
		io.WriteString(d.window, "\x1c")
	case "closed":
		d.window.Close()
	case "killed":
		d.client.Process.Kill()
	}

	d.client.Wait()
	b.waitForSession(d.name+" without a client", func(s wire.Session) bool { return s.Name == d.name && s.PID != 0 && s.AttachedClients == 0 })
}

func (b devBox) awaitFile(name, want string) {
	b.t.Helper()
	b.poll(name, func() error {
		if got, err := os.ReadFile(b.home + name); err != nil || string(got) != want {
			return fmt.Errorf("got %q, %v; want %q", got, err, want)
		}
		return nil
	})
}

func (b devBox) reportsGapToPipe() {
	id := b.detach("box", fmt.Sprint("head /dev/zero -c ", leftOutput)).ID
	b.waitForEnd(id)
	if r := b.fails(255, "bytes of output are missing; the command", "attach", "box", id); r.out == "" {
		b.t.Error("fleet attach did not write the remaining output")
	}
	b.fails(255, "bytes of output are missing; the command", "attach", "box", id, "--from", "0")
	b.typing("attach", "box", id).ends("fleet: skipped 48")
}

// forgetsOutputOfProgram runs through the mux, which does not wait for the machine to close the stream.
func (b devBox) forgetsOutputOfProgram() {
	id := strings.TrimSpace(b.must("fleet", "exec", "box", "--", "printenv", "FLEET_SESSION"))
	b.poll("the exit record", func() error {
		_, err := b.h.Exec(b.t.Context(), "dana", "sh", "-c", "test -e "+dataGlob+"/sessions/"+id+"/exit")
		return err
	})
	b.nothing(b.h, "dana", "find "+dataGlob+"/sessions/"+id+"/spool -type f")

	b.fails(255, "does not keep an unnamed session's output", "attach", "box", id)
	b.fails(255, "start it with --name", "attach", "--text", "box", id)
}

func (b devBox) forgetsWatchedOutput() {
	b.typing("exec", "box", "--", "sh", "-c", "echo secret$((6*7))").ends("secret42")

	window := b.typing("exec", "-t", "box", "--", "sh", "-c", "echo $FLEET_SESSION >watched; echo secret$((6*7)); read line")
	window.shows("secret42")
	window.leaves()
	window = b.typing("attach", "box", strings.TrimSpace(b.sh(b.h, "dana", "cat ~/watched")))
	window.shows("secret42")
	window.answers("bye", "bye")
	window.ends("bye")
	b.nothing(b.h, "dana", "grep -rl secret42 "+dataGlob+"/sessions")
}
