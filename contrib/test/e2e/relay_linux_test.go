//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/creack/pty"

	"fleet.example/fleet/contrib/test/fakeproxy"
	"fleet.example/fleet/contrib/test/lab"
)

// joinWithoutSSH lets an account of a host without sshd join. The machine reaches the depot only through a proxy, and this
// computer does not know its signing key.
func (w *world) joinWithoutSSH(h *lab.Host, account, name string, enrollFlags ...string) {
	w.t.Helper()
	w.must("fleet", "admit", name, "--out", w.dir+"/admissions")
	for _, file := range []string{"fleet-join.sh", "admissions/" + name + ".admission"} {
		if err := h.Put(account, w.dir+"/"+file, strings.TrimPrefix(file, "admissions/"), 0o600); err != nil {
			w.t.Fatal(err)
		}
	}
	proxy := fakeproxy.Start(w.t, "http", w.lab.PlaneAddr())
	w.sh(h, account, fmt.Sprintf("cd; echo %s >proxy; sh fleet-join.sh --admission %s.admission --proxy-file proxy %s",
		proxy.URL, name, strings.Join(enrollFlags, " ")))
	w.must("fleet", "wait", name, "--for", "ready", "--timeout", longTimeout)
}

// newRelayWorld returns a world with the machine kiosk, and a function that restarts its depot.
func newRelayWorld(t *testing.T, moreSigners func(*world) []string) (w *world, h *lab.Host, restartDepot func()) {
	w = newWorld(t)
	signers := moreSigners(w)
	use, stop := w.startDepot(signers...)
	w.must("fleet", use...)
	h = w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	w.sh(h, "root", "systemctl disable --now ssh")
	if err := w.lab.RefusePorts(t.Context(), h, 8444); err != nil {
		t.Fatal(err)
	}

	w.must("fleet", "artifact", "bundle", "--out", w.dir+"/fleet-join.sh")
	w.joinWithoutSSH(h, "dana", "kiosk")
	return w, h, func() {
		stop()
		_, stop = w.startDepot(signers...)
	}
}

// typedShell is fleet at a terminal.
type typedShell struct {
	w        *world
	cmd      *exec.Cmd
	terminal *os.File
	screen   lockedBuffer
}

func (w *world) typing(args ...string) *typedShell {
	w.t.Helper()
	return w.typingInto(w.cmd(w.t.Context(), "fleet", args...))
}

func (w *world) typingInto(cmd *exec.Cmd) *typedShell {
	w.t.Helper()
	s := &typedShell{w: w, cmd: cmd}
	s.cmd.Env = slices.DeleteFunc(slices.Clone(w.env), func(v string) bool { return v == "FLEET_NO_INPUT=1" })

	var err error
	if s.terminal, err = pty.StartWithSize(s.cmd, &pty.Winsize{Rows: 50, Cols: 300}); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() {
		s.cmd.Wait() // the end of the test has killed it
		s.terminal.Close()
	})

	go io.Copy(&s.screen, s.terminal)
	return s
}

func (s *typedShell) shows(words string) {
	s.w.t.Helper()
	s.w.poll(words, func() error {
		if screen := s.screen.String(); !strings.Contains(screen, words) {
			return errors.New(screen)
		}
		return nil
	})
}

// suspend keeps a host from responding until resume() is called.
func (w *world) suspend(h *lab.Host) (resume func()) {
	w.t.Helper()
	if err := h.Suspend(); err != nil {
		w.t.Fatal(err)
	}
	resume = func() { h.Resume() }
	w.t.Cleanup(resume)
	return resume
}

func (s *typedShell) answers(line, words string) {
	s.w.t.Helper()
	io.WriteString(s.terminal, line+"\n")
	s.shows(words)
}

// ends waits until fleet has printed the words and has exited.
func (s *typedShell) ends(words string) {
	s.w.t.Helper()
	s.shows(words)
	s.w.poll("the end of fleet", func() error {
		if stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", s.cmd.Process.Pid)); !strings.Contains(string(stat), ") Z ") {
			return errors.New(s.screen.String())
		}
		return nil
	})
}

func TestRelayReachesMachineWithoutSSH(t *testing.T) { // R50
	t.Parallel()
	w, h, restartDepot := newRelayWorld(t, func(*world) []string { return nil })
	w.fails(255, "no SSH destination", "exec", "kiosk", "--or-depot=false", "--", "true")
	w.fails(9, "over a relayed connection", "stop", "kiosk", "--via-depot")

	resume := w.suspend(h)
	shell := w.typing("shell", "kiosk")
	shell.shows("no link to kiosk; asking it to connect through the depot (next check-in in")
	resume()
	shell.shows("dana@")
	shell.answers("kept=confidential; echo $((6*7))", "42")
	restartDepot()
	shell.answers("echo $kept-1", "confidential-1")
	w.env = append(w.env, "FLEET_VIA_DEPOT=1")
	w.must("fleet", "restart", "kiosk", "--or-order")
	shell.answers("echo $kept-2", "confidential-2")

	t.Run("files", func(t *testing.T) {
		w := w.as(t)
		page := w.saveScript("index.html", "confidential page\n")
		w.must("fleet", "cp", page, "kiosk:copy")
		w.sys("env", slices.Concat(w.env, []string{"rsync", "-a", "-e", "fleet rsh --via-depot", page, "dana@kiosk:www/"})...)
		if got := w.sh(h, "dana", "cd; cat copy www/index.html"); got != "confidential page\nconfidential page\n" {
			t.Errorf("the machine has %q", got)
		}
		w.fails(2, `not "root"`, "rsh", "root@kiosk", "true")
	})

	t.Run("git and a workspace", func(t *testing.T) {
		w.as(t).shell(`fleet rsh kiosk 'ls www; git init -q --bare -b main app.git'
export GIT_SSH_COMMAND='fleet rsh --via-depot'
git init -q -b main app; git -C app -c user.name=D -c user.email=d@example.org commit -q --allow-empty -m first
git -C app push -q kiosk:app.git main; git clone -q dana@kiosk:app.git clone; git -C clone log --format=%s
fleet workspace create kiosk app --repo /home/dana/app.git#main >&2; fleet exec -w app kiosk -- git --no-pager log --format=%s`,
			"index.html\nfirst\nfirst\n")
	})

	t.Run("attach", func(t *testing.T) {
		w := w.as(t)
		session := w.detach("kiosk", "echo first; until [ -e go ]; do sleep 0.05; done; echo last")
		attached := w.typing("attach", "kiosk", session.ID)
		attached.shows("first")
		w.sh(h, "dana", "touch ~/go")
		attached.ends("last")
	})

	forward := w.typing("forward", "kiosk", "0:8080")
	forward.shows(" -> kiosk:")
	address, _, _ := strings.Cut(forward.screen.String(), " -> ")
	t.Run("forward", func(t *testing.T) { w.as(t).browsesMachine(address) })

	reverse := w.typing("forward", "--reverse", "kiosk", "7000:7000")
	reverse.shows(" -> 7000")

	t.Run("no plane", func(t *testing.T) {
		w.stopPlane()
		defer w.startPlane()
		w.as(t).must("fleet", "exec", "kiosk", "--", "true")
	})

	w.present("kiosk")
	for words, args := range map[string][]string{"(by dana)": {"sessions", "kiosk"}, "met by:      dana": {"show", "kiosk"}, "meeting.begin": {"audit"}} {
		if out := w.must("fleet", args...); !strings.Contains(out, words) {
			t.Errorf("fleet %v lacks %q: %s", args, words, out)
		}
	}

	if out := w.must("fleet", "show", "kiosk"); strings.Count(out, "met by:") != 1 || strings.Contains(out, "orders:") {
		t.Errorf("want one meeting and no running order: %s", out)
	}

	w.must("fleet", "order", "cancel", "--running", w.openRelay("kiosk"))
	for _, command := range []*typedShell{shell, forward, reverse} {
		command.ends("a user cancelled it")
	}
	w.nothing(h, "dana", "ps -u dana -o comm= | grep -x 'bash\\|perl\\|fleet-plugins'")
	w.wantNowhere("confidential", w.dir+"/plane")

	t.Run("drain", func(t *testing.T) {
		w := w.as(t)
		w.must("fleet", "drain", "kiosk")
		w.must("fleet", "order", "cancel", "--running", w.openRelay("kiosk"))
		w.must("fleet", "undrain", "kiosk")
		w.must("fleet", "wait", "kiosk", "--for", "ready", "--timeout", longTimeout)
	})
	t.Run("beside a hung order", func(t *testing.T) {
		w := w.as(t)
		w.must("fleet", "run", "kiosk", "--alone", "--detach", "--", "sh", "-c", "touch hung; exec sleep 600")
		w.nothing(h, "dana", "[ -e ~/hung ] || echo the open meeting holds the order up")
		w.must("fleet", "order", "cancel", "--running", w.openRelay("kiosk"))
		w.must("fleet", "file", "cat", "kiosk:copy")
	})
}

// browsesMachine serves a page on port 8080 of kiosk, and opens it at the local address of a forward.
func (w *world) browsesMachine(address string) {
	w.must("fleet", "exec", "kiosk", "--detach", "--", "perl", "-MIO::Socket::INET", "-e",
		`$l = IO::Socket::INET->new(LocalAddr => "127.0.0.1:8080", Listen => 16);
while ($c = $l->accept) {
	next if fork;
	while (<$c>) { last if /^\r$/ }
	print $c "HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n<script>document.write('page ' + 6*7)</script>";
	exit;
} continue { close $c }`)

	w.poll("the page", func() error {
		if out, err := exec.Command("curl", "-s", "--noproxy", "*", "http://"+address).Output(); !strings.Contains(string(out), "6*7") {
			return fmt.Errorf("%q, %v", out, err)
		}
		return nil
	})

	needs(w.t, "chromium")
	system := *w
	system.bin = "/usr/bin"

	page := system.must("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--disable-quic", "--no-first-run",
		"--disable-background-networking", "--disable-component-update", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
		"--user-data-dir="+w.dir+"/chromium", "--dump-dom", "http://"+address)
	if !strings.Contains(page, "page 42") {
		w.t.Errorf("the browser shows %q", page)
	}
}

// openRelay returns the name of the order of a machine's open relay.
func (w *world) openRelay(machine string) string {
	w.t.Helper()
	_, rest, found := strings.Cut(w.must("fleet", "show", machine), "still open (order ")
	if !found {
		w.t.Fatalf("%s has no open meeting", machine)
	}
	id, _, _ := strings.Cut(rest, ")")
	return machine + "/" + id
}

func TestOnlyFullSignerMeets(t *testing.T) { // R50
	t.Parallel()
	w, h, _ := newRelayWorld(t, func(w *world) []string {
		w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", w.dir+"/colleague")
		return []string{w.dir + "/colleague.pub"}
	})
	asColleague := []string{"shell", "kiosk", "--via-depot", "--sign-key", w.dir + "/colleague"}
	w.fails(255, "signer_unknown", asColleague...)
	w.must("fleet", "signers", "add", "kiosk", "--or-order", "--key", w.dir+"/colleague.pub")
	shell := w.typing(asColleague...)
	shell.shows("dana@")
	w.must("fleet", "signers", "add", "kiosk", "--or-order", "--key", w.dir+"/colleague.pub", "--orders-only")
	shell.shows("no longer has full access to")
	w.nothing(h, "dana", "ps -u dana -o comm= | grep -x 'bash\\|fleet-plugins'")
	w.fails(255, "only a signer with full access", asColleague...)

	w.joinWithoutSSH(h, "erin", "closed", "--meetings", "off")
	r := w.fails(3, "owner turned off relayed", "exec", "--all", "--via-depot", "--", "id", "-un")
	if !strings.Contains(r.out, "kiosk: dana") {
		t.Errorf("want the output of the other machine: %s", r)
	}

	w.must("fleet", "order", "cancel", "--running", w.openRelay("kiosk"))
	w.endsShellOfRemovedMember(h)

	w.sh(h, "root", "systemctl stop user@$(id -u erin)")
	w.must("fleet", "wait", "closed", "--for", "stopped", "--timeout", longTimeout)
	w.fails(255, "cannot open a relayed connection", "shell", "closed", "--via-depot")
	if n := w.show("closed").Orders.Waiting; n != 0 {
		t.Errorf("%d orders still wait", n)
	}

	w.withdrawsAtInterrupt(h)
}

// endsShellOfRemovedMember starts a team, whose member mo opens a shell on kiosk from another computer.
func (w *world) endsShellOfRemovedMember(h *lab.Host) {
	dana, mo := &computer{world: w, checkout: w.dir + "/home/team"}, w.newComputer("mo")
	dana.git("init", "-q", "--bare", w.dir+"/team.git")
	dana.clone()
	w.must("fleet", "team", "init", dana.checkout, "--git")
	w.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--invite", w.dir+"/mo.invite")
	w.must("fleet", "team", "sync", "--exact", "--yes")
	w.must("fleet", "team", "save")
	dana.push()
	mo.clone()
	mo.must("fleet", "team", "use", mo.checkout, "--invite-file", w.dir+"/mo.invite", "-i", mo.key)

	shell := mo.typing("shell", "kiosk")
	shell.shows("dana@")
	w.must("fleet", "team", "rm", "mo")
	w.nothing(h, "dana", "ps -u dana -o comm= | grep -x 'bash\\|fleet-plugins'")
	shell.ends("no relayed connection to kiosk")
}

// withdrawsAtInterrupt freezes the machine, which must stay present for fleet to try a relay.
func (w *world) withdrawsAtInterrupt(h *lab.Host) {
	w.setSilence(time.Hour)
	w.awaitCheckIn("kiosk")
	if err := h.Suspend(); err != nil {
		w.t.Fatal(err)
	}
	defer h.Resume()

	waiting := func(want int) func() error {
		return func() error {
			if n := w.show("kiosk").Orders.Waiting; n != want {
				return fmt.Errorf("%d orders wait", n)
			}
			return nil
		}
	}

	shell := w.typing("shell", "kiosk")
	w.poll("the order", waiting(1))
	io.WriteString(shell.terminal, "\x03")
	w.poll("the withdrawal", waiting(0))
	if out := w.must("fleet", "order", "ls", "--machine", "kiosk", "--state", "cancelled"); !strings.Contains(out, "(connection") {
		w.t.Errorf("want a cancelled meeting, got %s", out)
	}
}

func TestRelayReplacesDeadLinkBesideBucket(t *testing.T) { // R50
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box", "--meetings", "off")
	w.fails(255, "but no depot is configured", "exec", "box", "--via-depot", "--", "true")

	bucket := `{"url":"https://127.0.0.1:1","pin":"","bucket":"fleet"}`
	if err := os.WriteFile(w.dir+"/home/.local/state/fleet/depot.json", []byte(bucket), 0o600); err != nil {
		t.Fatal(err)
	}

	w.fails(255, "--for-meetings", "exec", "box", "--via-depot", "--", "true")
	use, _ := w.startDepot()
	w.must("fleet", append(use, "--for-meetings")...)
	w.fails(255, "turned off relayed connections", "exec", "box", "--via-depot", "--", "true")
	w.install(h, "dana", "box", "--meetings", "on")
	w.sh(h, "root", "systemctl disable --now ssh")
	w.fails(255, "add --via-depot", "exec", "box", "--", "true")
	if r := w.fails(0, "", "exec", "box", "--via-depot", "--", "touch", "met"); strings.Contains(r.err, "S3") {
		t.Errorf("a meeting asks for the credentials of the bucket: %s", r)
	}

	w.sh(h, "dana", "rm ~/met")
}
