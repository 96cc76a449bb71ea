//go:build integration

package moving_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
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

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
)

var bin string

func TestMain(m *testing.M) {
	os.Exit(programs.Main(m, &bin, func(dir string) error {
		return programs.Build(dir, nil, "agentd", "agentd-shim", "planed", "depotd", "fleet", "fleet-host")
	}))
}

// program returns the path of a program in bin, or name itself if it is a path.
func program(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(bin, name)
}

// eventTimeout is the longest time that a test waits for one event. No event should take that long.
const eventTimeout = 3 * time.Minute

// process is a program that runs until the test ends it.
type process struct {
	cmd  *exec.Cmd
	done chan struct{}
	log  *programs.Output
}

func run(t testing.TB, log *programs.Output, env []string, name string, args ...string) *process {
	t.Helper()
	p := &process{cmd: exec.Command(program(name), args...), done: make(chan struct{}), log: log}
	p.cmd.Env, p.cmd.Stdout, p.cmd.Stderr = env, log, log
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() { defer close(p.done); p.cmd.Wait() }() // p.end waits for p.done
	return p
}

func (p *process) end(sig syscall.Signal) {
	if p == nil {
		return
	}
	p.cmd.Process.Signal(sig)
	<-p.done
}

// world is a plane and a fleet command that is logged in to it.
type world struct {
	t    testing.TB
	root string
	data string // the plane's data directory
	url  string
	pin  string
	key  string // the person's private key; the public key is in key+".pub"
	env  []string
	args []string // arguments of planed
	// planed and agentd are the programs to run, as a path or as a name in bin.
	planed, agentd string
	fleet          string // the path of another fleet than the one in bin
	plane          *process
	log            programs.Output
}

func freeAddr(t testing.TB) string {
	t.Helper()
	addr, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

func newKey(t testing.TB, file string) {
	t.Helper()
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	block, err := ssh.MarshalPrivateKey(key, "")
	if err != nil {
		t.Fatal(err)
	}

	signer, err := ssh.NewSignerFromKey(key)
	if err != nil {
		t.Fatal(err)
	}

	for name, b := range map[string][]byte{file: pem.EncodeToMemory(block), file + ".pub": ssh.MarshalAuthorizedKey(signer.PublicKey())} {
		if err := os.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func newWorld(t testing.TB, flags ...string) *world {
	t.Helper()
	return newWorldOf(t, "planed", "agentd", flags...)
}

// newWorldOf is newWorld with other programs, such as released ones.
func newWorldOf(t testing.TB, planed, agentd string, flags ...string) *world {
	t.Helper()
	root, err := os.MkdirTemp("", "fv") // short, because socket paths have a length limit
	if err != nil {
		t.Fatal(err)
	}

	w := &world{t: t, root: root, data: root + "/plane", key: root + "/key", planed: planed, agentd: agentd}
	t.Cleanup(func() {
		w.plane.end(syscall.SIGKILL)
		if t.Failed() {
			t.Logf("the plane's log:\n%s", w.log.String())
		}
		os.RemoveAll(root)
	})

	home := root + "/home"
	if err := os.MkdirAll(home, 0o700); err != nil {
		t.Fatal(err)
	}

	w.env = []string{"HOME=" + home, "PATH=" + bin + ":" + os.Getenv("PATH"), "XDG_STATE_HOME=" + home + "/state", "XDG_RUNTIME_DIR=" + home,
		programs.SilenceVariable(programs.Silence)}
	newKey(t, w.key)
	addr := freeAddr(t)
	_, port, _ := net.SplitHostPort(addr)
	w.url = "https://localhost:" + port

	var doc wire.PlaneInitResult
	if err := json.Unmarshal([]byte(w.must(planed, "init", "--data", w.data, "--url", w.url, "--owner", "dana", "--json")), &doc); err != nil {
		t.Fatal(err)
	}

	w.pin = doc.CAPin
	w.args = append([]string{"serve", "--data", w.data, "--listen", addr, "--check-interval", "1s", "--test-floor", "200ms"}, flags...)
	w.serve()
	w.must("fleet", "login", w.url, "--ca-pin", w.pin, "--invite-file", doc.InviteFile, "--key", w.key)
	return w
}

func (w *world) serve() {
	w.t.Helper()
	env := w.env
	if !slices.Contains(w.args, "--test-floor") { // planed accepts a silence for tests only together with it
		env = slices.DeleteFunc(slices.Clone(env), func(v string) bool { return v == programs.SilenceVariable(programs.Silence) })
	}

	w.plane = run(w.t, &w.log, env, w.planed, w.args...)
	w.poll("the plane to serve", func() error {
		if _, _, exit := w.run("", w.planed, "status", "--data", w.data); exit != 0 {
			select {
			case <-w.plane.done:
				w.t.Fatalf("the plane ended: %s", w.log.String())
			default:
			}
			return errors.New("it does not serve yet")
		}
		return nil
	})
}

// run starts a program and waits until it ends.
func (w *world) run(stdin, name string, args ...string) (out, errOut string, exit int) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), eventTimeout)
	defer cancel()

	if name == "fleet" && w.fleet != "" {
		name = w.fleet
	}

	cmd := exec.CommandContext(ctx, program(name), args...)
	cmd.Env = w.env
	var o, e bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &o, &e
	err := cmd.Run()

	var x *exec.ExitError
	if err != nil && !errors.As(err, &x) {
		w.t.Fatal(err)
	}

	return o.String(), e.String(), cmd.ProcessState.ExitCode()
}

func (w *world) must(name string, args ...string) string {
	w.t.Helper()
	out, errOut, exit := w.run("", name, args...)
	if exit != 0 {
		w.t.Fatalf("%s %s: exit %d: %s%s", name, strings.Join(args, " "), exit, out, errOut)
	}
	return out
}

// w.fails runs fleet, which must fail with this exit code and these words in its output.
func (w *world) fails(exit int, words string, args ...string) {
	w.t.Helper()
	out, errOut, got := w.run("", "fleet", args...)
	if got != exit || !strings.Contains(out+errOut, words) {
		w.t.Fatalf("fleet %s: exit %d; want exit %d and %q:\n%s%s", strings.Join(args, " "), got, exit, words, out, errOut)
	}
}

func (w *world) poll(what string, f func() error) {
	w.t.Helper()
	var err error
	if !programs.Await(eventTimeout, func() bool { err = f(); return err == nil }) {
		w.t.Fatalf("waited for %s: %v", what, err)
	}
}

func (w *world) rotation(kind string) (r wire.MaterialRotation) {
	w.t.Helper()
	if err := json.Unmarshal([]byte(w.must("fleet", "rotate", kind, "--status", "--json")), &r); err != nil {
		w.t.Fatal(err)
	}
	return r
}

func (w *world) show(name string) (m wire.Machine) {
	w.t.Helper()
	if err := json.Unmarshal([]byte(w.must("fleet", "show", name, "--json")), &m); err != nil {
		w.t.Fatal(err)
	}
	return m
}

// client returns a client with the person's login session. Tests use it to admit machines
// without SSH.
func (w *world) client() *planeclient.Client {
	w.t.Helper()
	p, err := localstate.DirsOf(func(k string) string {
		for _, e := range w.env {
			if v, ok := strings.CutPrefix(e, k+"="); ok {
				return v
			}
		}
		return ""
	}).OpenPlane("")
	if err != nil {
		w.t.Fatal(err)
	}

	token, err := p.Login().SessionToken()
	if err != nil {
		w.t.Fatal(err)
	}

	c, err := planeclient.New(planeclient.Options{URL: p.URL(), RootsPEM: p.RootsPEM(), Token: token})
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(c.Close)
	return c
}

// agent is a machine that runs agentd.
type agent struct {
	w         *world
	name      string
	data, run string
	process   *process
	log       programs.Output
}

// w.agent admits a machine and starts its agentd.
func (w *world) agent(name, roots string) *agent {
	w.t.Helper()
	a := &agent{w: w, name: name, data: w.root + "/" + name + "/d", run: w.root + "/" + name + "/r"}
	if err := os.MkdirAll(a.data, 0o700); err != nil {
		w.t.Fatal(err)
	}

	if err := os.Symlink(bin, a.data+"/current"); err != nil {
		w.t.Fatal(err)
	}

	cred := secret.New("fm_")
	c := w.client()
	got, err := c.Admit(w.t.Context(), wire.AdmitRequest{InstallationDigest: secret.New("").Digest().Hex(), CredentialDigest: cred.Digest().Hex(), MachineName: name})
	if err != nil {
		w.t.Fatal(err)
	}

	doc, err := json.Marshal(wire.Credential{Schema: wire.SchemaCredential, MachineID: got.Machine, Generation: 1, Secret: cred.Reveal(),
		Plane: wire.PlaneEndpoint{URL: c.URL(), RootsPEM: roots}, GateToken: got.GateToken})
	if err != nil {
		w.t.Fatal(err)
	}

	if out, errOut, exit := w.run(string(doc), w.agentd, "credential", "install", "--data", a.data, "--runtime", a.run); exit != 0 {
		w.t.Fatalf("cannot install the credential: %s%s", out, errOut)
	}
	w.t.Cleanup(func() {
		a.stop()
		if w.t.Failed() {
			w.t.Logf("%s's log:\n%s", name, a.log.String())
		}
	})

	a.start()
	return a
}

func (a *agent) start() {
	a.w.t.Helper()
	a.process = run(a.w.t, &a.log, a.w.env, a.w.agentd, "run", "--data", a.data, "--runtime", a.run)
	a.w.poll(a.name+" to check", func() error {
		if m := a.w.show(a.name); m.Presence != wire.Present {
			return errors.New(m.Presence)
		}
		return nil
	})
}

// a.stop kills agentd, so that it sends no last check-in.
func (a *agent) stop() {
	if a.process != nil {
		a.process.end(syscall.SIGKILL)
		a.process = nil
	}
}

// a.takes makes the given key the machine's only signer.
func (a *agent) takes(keyFile string) {
	a.w.t.Helper()
	b, err := os.ReadFile(keyFile + ".pub")
	if err == nil {
		err = os.WriteFile(a.data+"/signers", b, 0o600)
	}
	if err != nil {
		a.w.t.Fatal(err)
	}
}

func (a *agent) plane() (p wire.PlaneEndpoint) {
	a.w.t.Helper()
	b, err := os.ReadFile(a.data + "/plane.json")
	if err == nil {
		err = json.Unmarshal(b, &p)
	}
	if err != nil {
		a.w.t.Fatal(err)
	}
	return p
}

// a.at waits until the machine uses the given URL and version of the URL.
func (a *agent) at(url string, version int64) {
	a.w.t.Helper()
	a.w.poll(fmt.Sprintf("%s to use the URL %s", a.name, url), func() error {
		if p := a.plane(); p.URL != url || p.URLVersion != version {
			return fmt.Errorf("%s, version %d", p.URL, p.URLVersion)
		}
		return nil
	})
}

// door forwards connections to another address until it is shut.
type door struct {
	l  net.Listener
	wg sync.WaitGroup
	mu sync.Mutex
	in map[net.Conn]bool

	closed bool // shut() was called
}

func openDoor(t testing.TB, to string) *door {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	d := &door{l: l, in: map[net.Conn]bool{}}
	d.wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			d.wg.Go(func() { d.pass(c, to) })
		}
	})
	t.Cleanup(d.shut)
	return d
}

func (d *door) pass(c net.Conn, to string) {
	far, err := net.Dial("tcp", to)
	if err != nil {
		c.Close()
		return
	}

	d.mu.Lock()
	if d.closed {
		d.mu.Unlock()
		c.Close()
		far.Close()
		return
	}
	d.in[c], d.in[far] = true, true
	d.mu.Unlock()

	var wg sync.WaitGroup
	wg.Go(func() { io.Copy(far, c); far.Close(); c.Close() })
	wg.Go(func() { io.Copy(c, far); far.Close(); c.Close() })
	wg.Wait()
}

func (d *door) url() string { return "https://" + d.l.Addr().String() }

func (d *door) shut() {
	d.l.Close()
	d.mu.Lock()
	d.closed = true
	for c := range d.in {
		c.Close()
	}
	d.mu.Unlock()
	d.wg.Wait()
}

func errorf(format string, args ...any) error { return fmt.Errorf(format, args...) }
