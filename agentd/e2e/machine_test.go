//go:build integration

// Package e2e tests the programs agentd and agentd-shim over their real sockets, with a
// small plane over TLS.
package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

var bin string

func TestMain(m *testing.M) {
	if size := os.Getenv(streamEnv); size != "" {
		if err := writeStream(size); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}

	if socket := os.Getenv(serveEnv); socket != "" {
		os.Exit(runReverseServer(socket))
	}

	os.Exit(programs.Main(m, &bin, func(dir string) error {
		// These flags decide how much memory agentd needs, so they are those of the Makefile.
		flags := []string{"-tags", "urfave_cli_no_docs,nethttpomithttp2", "-ldflags", "-s -w -X main.version=1.2.3"}
		return programs.Build(dir, flags, "agentd", "agentd-shim")
	}))
}

// machine is one installation of agentd.
type machine struct {
	t         testing.TB
	root      string
	data, run string
	env       []string
	log       *programs.Output
	cmd       *exec.Cmd
	runAttr   *syscall.SysProcAttr // for agentd run
}

func newMachine(t testing.TB) *machine {
	t.Helper()
	root, err := os.MkdirTemp("", "fm") // a short path, because the length of a socket path is limited
	if err != nil {
		t.Fatal(err)
	}

	m := &machine{t: t, root: root, data: root + "/d", run: root + "/r", log: &programs.Output{}}
	home := root + "/h"
	for _, d := range []string{m.data, home, m.data + "/v"} {
		if err := os.MkdirAll(d, 0o700); err != nil {
			t.Fatal(err)
		}
	}

	for _, p := range []string{"agentd", "agentd-shim"} {
		if err := os.Link(filepath.Join(bin, p), m.data+"/v/"+p); err != nil {
			b, err := os.ReadFile(filepath.Join(bin, p))
			if err == nil {
				err = programs.WriteExecutable(m.data+"/v/"+p, b)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}

	m.probeWith(`echo '{"schema":"` + wire.SchemaFindings + `","probes":[]}'`)
	if err := os.Symlink("v", m.data+"/current"); err != nil {
		t.Fatal(err)
	}

	m.env = []string{"HOME=" + home, "PATH=" + os.Getenv("PATH")}
	if options := os.Getenv("GORACE"); options != "" {
		m.env = append(m.env, "GORACE="+options)
	}

	if err := os.WriteFile(m.data+"/installation", []byte(strings.Repeat("ab", 16)+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		m.kill()
		m.killSessionHosts()
		if t.Failed() {
			t.Logf("agent's log:\n%s", m.log)
		}
		os.RemoveAll(root)
	})

	return m
}

// probeWith installs a shell script as agentd-probes.
func (m *machine) probeWith(script string) {
	m.t.Helper()
	if err := programs.WriteExecutable(m.data+"/v/agentd-probes", []byte("#!/bin/sh\n"+script+"\n")); err != nil {
		m.t.Fatal(err)
	}
}

// killSessionHosts kills the session hosts that are still running, and their commands.
func (m *machine) killSessionHosts() {
	locks, _ := filepath.Glob(m.data + "/sessions/*/lock")
	for _, l := range locks {
		var pid int
		b, _ := os.ReadFile(l)
		fmt.Sscan(string(b), &pid)

		f, err := os.Open(l)
		if err != nil {
			continue
		}

		if err := syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB); err != nil && pid > 1 {
			kids, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
			syscall.Kill(pid, syscall.SIGKILL) // kill the session host first, so that it cannot record its command's exit
			for k := range strings.FieldsSeq(string(kids)) {
				var kid int
				fmt.Sscan(k, &kid)
				syscall.Kill(-kid, syscall.SIGKILL)
			}
		}

		f.Close()
	}
}

// agentd runs the program agentd with these arguments and returns its output and exit code.
func (m *machine) agentd(stdin string, args ...string) (out, errOut string, exit int) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), hangAfter)
	defer cancel()

	cmd := exec.CommandContext(ctx, m.data+"/current/agentd", append(args, "--data", m.data, "--runtime", m.run)...)
	cmd.Env = m.env
	cmd.Stdin = strings.NewReader(stdin)
	var o, e bytes.Buffer
	cmd.Stdout, cmd.Stderr = &o, &e
	err := cmd.Run()

	var x *exec.ExitError
	if err != nil && !errors.As(err, &x) {
		m.t.Fatalf("running agentd: got %v, want an exit status", err)
	}

	return o.String(), e.String(), cmd.ProcessState.ExitCode()
}

func (m *machine) must(stdin string, args ...string) string {
	m.t.Helper()
	out, errOut, exit := m.agentd(stdin, args...)
	if exit != 0 {
		m.t.Fatalf("agentd %v: exit %d: %s", args, exit, errOut)
	}
	return out
}

func (m *machine) install(doc wire.Credential) {
	m.t.Helper()
	b, err := json.Marshal(doc)
	if err != nil {
		m.t.Fatal(err)
	}
	m.must(string(b), "credential", "install")
}

// start runs agentd and waits until it accepts connections.
func (m *machine) start() {
	m.t.Helper()
	m.launch()
	m.waitFor("the agent's socket", func() bool { return accepts("unix", m.run+"/mint.sock") })
}

// accepts reports whether a server accepts connections at addr.
func accepts(network, addr string) bool {
	c, err := net.Dial(network, addr)
	if err == nil {
		c.Close()
	}
	return err == nil
}

func (m *machine) launch() {
	m.t.Helper()
	cmd := exec.Command(m.data+"/current/agentd", "run", "--data", m.data, "--runtime", m.run)
	cmd.Env = m.env
	cmd.Stderr = m.log
	cmd.SysProcAttr = m.runAttr
	if err := cmd.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.cmd = cmd
}

// kill ends agentd with SIGKILL.
func (m *machine) kill() {
	if m.cmd != nil {
		m.cmd.Process.Kill()
		m.cmd.Wait()
		m.cmd = nil
	}
}

// terminate ends agentd with SIGTERM and returns its exit code.
func (m *machine) terminate() int {
	m.t.Helper()
	m.cmd.Process.Signal(syscall.SIGTERM)
	return m.waitExit()
}

func (m *machine) waitExit() int {
	m.t.Helper()
	done := make(chan struct{})
	cmd := m.cmd
	go func() { cmd.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(waitTimeout):
		m.t.Fatal("agentd does not exit")
	}
	m.cmd = nil
	return cmd.ProcessState.ExitCode()
}

func (m *machine) running() bool {
	return m.cmd != nil && syscall.Kill(m.cmd.Process.Pid, 0) == nil
}

// hangAfter is how long a command may run before a test treats it as hung. When the whole suite runs on two cores,
// a command can take twenty times as long as usual.
const hangAfter = 5 * time.Minute

// waitTimeout limits every wait. It is long because the tests share a busy machine.
const waitTimeout = time.Minute

// waitFor calls ok() repeatedly until it returns true.
func (m *machine) waitFor(what string, ok func() bool) {
	m.t.Helper()
	if !programs.Await(waitTimeout, ok) {
		m.t.Fatalf("timeout while waiting for %s", what)
	}
}

// waitForOutput waits until a session has stored the given text.
func (m *machine) waitForOutput(session, text string) {
	m.t.Helper()
	m.waitFor("output", func() bool {
		b, _ := os.ReadFile(m.data + "/sessions/" + session + "/spool/0000000000000000.out")
		return bytes.Contains(b, []byte(text))
	})
}

func (m *machine) status() wire.AgentStatus {
	m.t.Helper()
	var s wire.AgentStatus
	if err := json.Unmarshal([]byte(m.must("", "status", "--json")), &s); err != nil {
		m.t.Fatal(err)
	}
	return s
}

func (m *machine) waitForStatus(what string, ok func(wire.AgentStatus) bool) wire.AgentStatus {
	m.t.Helper()
	var s wire.AgentStatus
	m.waitFor(what, func() bool { s = m.status(); return ok(s) })
	return s
}

// Dial and Token make the machine an agentclient.Dialer.
func (m *machine) Dial(ctx context.Context) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "unix", m.run+"/agent.sock")
}

func (m *machine) Token(ctx context.Context, _ bool) (secret.Text, error) {
	tr := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", m.run+"/mint.sock")
	}}

	req, err := http.NewRequestWithContext(ctx, "POST", "http://agent"+wire.PathTokens, http.NoBody)
	if err != nil {
		return secret.Text{}, err
	}

	resp, err := tr.RoundTrip(req)
	if err != nil {
		return secret.Text{}, err
	}
	defer resp.Body.Close()

	var minted wire.MintTokenAnswer
	err = json.NewDecoder(resp.Body).Decode(&minted)
	return secret.FromString(minted.Token), err
}

func (m *machine) client() *agentclient.Client {
	c := agentclient.New(m)
	m.t.Cleanup(c.Close)
	return c
}

// installed returns a machine with a plane and an installed credential. agentd is not
// running yet.
func installed(t testing.TB) (*machine, *fakeplane.Plane, wire.Credential) {
	t.Helper()
	p, doc := fakeplane.Start(t)
	m := newMachine(t)
	m.install(doc)
	return m, p, doc
}

func isCheckIn(s fakeplane.Seen) bool { return s.Path == wire.PathCheckIn && s.Status == 200 }

// isRotated reports whether s is a check-in after the first rotation. Tests wait for such a check-in before they restart
// agentd. If agentd restarts in the middle of that rotation, the plane may refuse the new secret, and the next check-in
// then comes only 30 seconds later.
func isRotated(s fakeplane.Seen) bool { return isCheckIn(s) && s.Generation == 2 }
