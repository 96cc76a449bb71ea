//go:build integration

package e2e

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/creack/pty"
	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet.example/fleet/contrib/test/lab"
)

// w.elsewhere returns a world with the same plane, seen from another workstation. That
// workstation knows the plane, but nobody is logged in there.
func (w *world) elsewhere() *world {
	w.t.Helper()
	o := *w
	home := filepath.Join(w.dir, "elsewhere")
	if err := os.MkdirAll(home, 0o700); err != nil {
		w.t.Fatal(err)
	}
	o.env = append(slices.Clone(w.env), "HOME="+home) // if a variable is set twice, the last value counts
	o.must("fleet", "login", w.url, "--ca-pin", w.pin, "--key", w.lab.KeyPath())
	o.must("fleet", "logout")
	return &o
}

// atTerminal is a fleet command that runs at its own pseudo-terminal.
type atTerminal struct {
	screen lockedBuffer
	keys   io.Writer
	exit   chan int
}

func (w *world) atTerminal(args ...string) *atTerminal {
	w.t.Helper()
	return w.programAtTerminal("fleet", args...)
}

func (w *world) programAtTerminal(name string, args ...string) *atTerminal {
	w.t.Helper()
	master, tty, err := pty.Open()
	if err != nil {
		w.t.Fatal(err)
	}

	a := &atTerminal{keys: master, exit: make(chan int, 1)}
	read := make(chan struct{})
	go func() { // this goroutine ends when the command and this process have closed the terminal
		io.Copy(&a.screen, master)
		close(read)
	}()

	c := w.cmd(w.t.Context(), name, args...)
	c.Env = slices.DeleteFunc(slices.Clone(w.env), func(v string) bool { return v == "FLEET_NO_INPUT=1" })
	c.Stdin, c.Stdout, c.Stderr = tty, tty, tty
	if err := c.Start(); err != nil {
		w.t.Fatal(err)
	}

	go func() { // this goroutine ends when the command ends, at the latest when the test's context kills it
		c.Wait()
		tty.Close()
		<-read // wait for the last lines, which can still be in the terminal's buffer
		master.Close()
		a.exit <- c.ProcessState.ExitCode()
	}()

	return a
}

var shownCode = regexp.MustCompile(`code  ([0-9A-Z]{4}-[0-9A-Z]{4})`)

// w.code waits until the terminal shows a code, and returns the code.
func (w *world) code(a *atTerminal) string {
	w.t.Helper()
	var code string
	w.poll("a code", func() error {
		m := shownCode.FindStringSubmatch(a.screen.String())
		if m == nil {
			return fmt.Errorf("%s", a.screen.String())
		}
		code = m[1]
		return nil
	})
	return code
}

// TestInstallWithoutLoginOffersCode checks that a person who has SSH access but no login
// session can install after a logged-in person approves the code.
func TestInstallWithoutLoginOffersCode(t *testing.T) { // R5, R7, R8
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	o := w.elsewhere()
	args := append(append([]string{"install"}, w.dest(h, "dana")...), "--fingerprint", w.fingerprint(h))

	// Without a terminal, the install fails and offers no code.
	if r := o.run("fleet", args...); r.exit != 4 || !strings.Contains(r.err, "fleet login") || strings.Contains(r.err, "code  ") {
		t.Errorf("want exit 4, the hint to log in and no code, got %s", r)
	}

	// A denied code ends the install.
	a := o.atTerminal(args...)
	w.must("fleet", "deny", w.code(a))
	if exit := <-a.exit; exit != 4 || !strings.Contains(a.screen.String(), "the enrollment request was refused or has expired") {
		t.Errorf("want exit 4, because the code was denied, got %d: %s", exit, a.screen.String())
	}

	if n := len(w.machines()); n != 0 {
		t.Fatalf("the plane has %d machines, want none", n)
	}

	// The printed `fleet approve` command repeats the requested name and labels.
	a = o.atTerminal(append(args, "--name", "box", "--label", "env=prod")...)
	code := w.code(a)
	if !strings.Contains(a.screen.String(), "fleet approve "+code+" --name box --label env=prod") {
		t.Errorf("want the command that approves the code, got %s", a.screen.String())
	}

	r := w.run("fleet", "approve", code, "--name", "box", "--label", "env=prod", "--yes")
	if r.exit != 0 || !strings.Contains(r.err, "account   dana") || !strings.Contains(r.err, "none of which is verified") {
		t.Fatalf("want the account and a warning that the facts are not verified, got %s", r)
	}

	if exit := <-a.exit; exit != 0 {
		t.Fatalf("want exit 0 after the approval, got %d: %s", exit, a.screen.String())
	}

	m := w.present("box")
	if m.Owner != "dana" || m.Labels["env"] != "prod" || m.Credential.Generation < 1 {
		t.Errorf("want a machine that is present, belongs to dana and has the label, got %+v", m)
	}

	if ls := o.must("fleet", "host", "ls"); !strings.Contains(ls, "box") || !strings.Contains(ls, h.Addr()) {
		t.Errorf("want a link to the new machine, got %s", ls)
	}

	// A second install needs a login session, because only the plane knows who owns the
	// machine.
	a = o.atTerminal(args...)
	if exit := <-a.exit; exit != 4 || !strings.Contains(a.screen.String(), "already admitted") {
		t.Errorf("want exit 4, because the machine is already admitted, got %d: %s", exit, a.screen.String())
	}

	if out := w.must("fleet", "audit", "--jsonl"); !strings.Contains(out, `"enroll.approve"`) || !strings.Contains(out, `"person:dana"`) {
		t.Errorf("want the approval by dana in the audit log, got %s", out)
	}
}

// securityKey is a security key in an ssh-agent. Its signatures always say that somebody
// touched it. OpenSSH's PROTOCOL.u2f describes the format.
type securityKey struct {
	agent.ExtendedAgent
	private ed25519.PrivateKey
}

func (k securityKey) public() ssh.PublicKey {
	pub, err := ssh.ParsePublicKey(ssh.Marshal(struct {
		Type string
		Key  []byte
		App  string
	}{ssh.KeyAlgoSKED25519, k.private.Public().(ed25519.PublicKey), "ssh:"}))
	if err != nil {
		panic(err)
	}
	return pub
}

func (k securityKey) List() ([]*agent.Key, error) {
	pub := k.public()
	return []*agent.Key{{Format: pub.Type(), Blob: pub.Marshal(), Comment: "key"}}, nil
}

func (k securityKey) Sign(_ ssh.PublicKey, data []byte) (*ssh.Signature, error) {
	app, msg := sha256.Sum256([]byte("ssh:")), sha256.Sum256(data)
	rest := binary.BigEndian.AppendUint32([]byte{1}, 7) // the flag "user present", and a counter
	return &ssh.Signature{Format: ssh.KeyAlgoSKED25519, Rest: rest, Blob: ed25519.Sign(k.private, slices.Concat(app[:], rest, msg[:]))}, nil
}

func (k securityKey) SignWithFlags(key ssh.PublicKey, data []byte, _ agent.SignatureFlags) (*ssh.Signature, error) {
	return k.Sign(key, data)
}

func (securityKey) Extension(string, []byte) ([]byte, error) {
	return nil, agent.ErrExtensionUnsupported
}

// inAgent serves k on a socket, as ssh-agent does, and returns the path of the socket.
func (w *world) inAgent(k agent.Agent) string {
	w.t.Helper()
	path := filepath.Join(w.dir, "agent.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { l.Close() })

	go func() { // this goroutine ends when the listener is closed
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() { // this goroutine ends when the client closes the connection
				defer c.Close()
				agent.ServeAgent(k, c)
			}()
		}
	}()

	return path
}

// TestRequireTouchAdmitsOnlyWithSecurityKey checks that with --require-touch, a login
// session alone admits no machine, neither over SSH nor with a code.
func TestRequireTouchAdmitsOnlyWithSecurityKey(t *testing.T) { // R8
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "ops"}}})
	w.stopPlane()
	w.args = append(w.args, "--require-touch")
	w.startPlane()
	o := w.elsewhere()

	w.fails(9, "touch a security key", w.installArgs(h, "dana", "box")...)
	if n := len(w.machines()); n != 0 {
		t.Fatalf("%d machines were admitted without a touch", n)
	}

	_, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	key := securityKey{private: private}
	file := filepath.Join(w.dir, "sk.pub")
	if err := os.WriteFile(file, ssh.MarshalAuthorizedKey(key.public()), 0o600); err != nil {
		t.Fatal(err)
	}

	withAgent := *w
	withAgent.env = append(slices.Clone(w.env), "SSH_AUTH_SOCK="+w.inAgent(key))

	// A security key that the plane does not know is refused.
	withAgent.fails(9, "security key", w.installArgs(h, "dana", "box")...)
	// A key that was added with `person key add` cannot vouch during its first hour. If the person logs in with the
	// key and an invitation, the key can vouch at once.
	w.must("fleet", "person", "key", "add", "dana", file)
	withAgent.fails(9, "less than an hour ago", w.installArgs(h, "dana", "box")...)
	invite := strings.TrimSpace(w.must("planed", "recover-owner", "--data", w.dir+"/plane"))
	withAgent.must("fleet", "login", w.url, "--invite-file", invite, "--key", file)

	r := withAgent.run("fleet", w.installArgs(h, "dana", "box")...)
	if r.exit != 0 || !strings.Contains(r.err, "touch your security key") {
		t.Fatalf("want exit 0 and the request to touch the security key, got %s", r)
	}

	if m := w.present("box"); m.Owner != "dana" {
		t.Errorf("want a machine that is present and belongs to dana, got %+v", m)
	}

	// Approving a code needs a touch as well.
	a := o.atTerminal(append(append([]string{"install"}, w.dest(h, "ops")...), "--fingerprint", w.fingerprint(h))...)
	code := w.code(a)
	w.fails(9, "security key", "approve", code, "--name", "two", "--yes")
	if r := withAgent.run("fleet", "approve", code, "--name", "two", "--yes"); r.exit != 0 || !strings.Contains(r.err, "touch your security key") {
		t.Fatalf("want exit 0 and the request to touch the security key, got %s", r)
	}

	if exit := <-a.exit; exit != 0 {
		t.Fatalf("want exit 0 after the approval, got %d: %s", exit, a.screen.String())
	}
	w.present("two")
}
