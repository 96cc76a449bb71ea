package proxycommand

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/conformance"
)

// TestMain runs the tests. If the first argument is "connect", the test binary acts as the
// ProxyCommand of a test instead.
func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == "connect" {
		os.Exit(connect(os.Args[2], os.Args[3] == "pass"))
	}
	os.Exit(m.Run())
}

// connect connects to addr. It then copies between the connection and this process's standard
// input and output. If pass is true, it passes the connection to the parent process instead.
func connect(addr string, pass bool) int {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}

	if pass {
		f, err := conn.(*net.TCPConn).File()
		if err == nil {
			err = syscall.Sendmsg(1, []byte{0}, syscall.UnixRights(int(f.Fd())), nil, 0)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return 0
	}

	go func() {
		io.Copy(conn, os.Stdin)
		conn.(*net.TCPConn).CloseWrite()
	}()

	io.Copy(os.Stdout, conn) // ends when the server closes the connection
	return 0
}

func nc(t testing.TB, addr, how string) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return self + " connect " + addr + " " + how
}

// person is a transport host that records the reports and the output that it receives.
type person struct {
	sdk.NoTransportHost
	mu   sync.Mutex
	said bytes.Buffer
	lost chan string
}

func newPerson() *person { return &person{lost: make(chan string, 4)} }

func (p *person) Output(_ context.Context, b []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.said.Write(b)
}

func (p *person) Lost(_ context.Context, hop, reason string) { p.lost <- hop + ": " + reason }

func (p *person) receivedOutput() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.said.String()
}

type local struct {
	t *Transport
	p *person
}

func (l local) Dial(ctx context.Context, t sdk.Target) (net.Conn, error) {
	return l.t.Dial(ctx, l.p, t)
}

func TestPassesConformanceChecks(t *testing.T) {
	for _, how := range []string{"copy", "pass"} {
		tr := &Transport{}
		env := conformance.TransportEnv{Target: func(host string, port int) sdk.Target {
			// The transport must wait for a program that fails, but not for a server that sends nothing.
			tr.firstOutputWait = testTimeout
			if c, err := net.Dial("tcp", net.JoinHostPort(host, strconv.Itoa(port))); err == nil {
				c.Close()
				tr.firstOutputWait = 0
			}
			return sdk.Target{Destination: host, Hop: sdk.Hop{ID: "target"},
				Proxy: sdk.Proxy{Command: nc(t, net.JoinHostPort(host, strconv.Itoa(port)), how), PassesDescriptor: how == "pass"}}
		}}

		for _, c := range conformance.Transport(t.Context(), local{tr, newPerson()}, env) {
			t.Run(how+"/"+c.Name, func(t *testing.T) { c.Report(t) })
		}

		tr.Close()
		if len(tr.runningPrograms) != 0 {
			t.Errorf("%d programs are left", len(tr.runningPrograms))
		}
	}
}

// testTimeout replaces the transport's short time limits, which a program can exceed on a busy computer.
const testTimeout = 30 * time.Second

func start(t *testing.T, command string, timeout time.Duration) (*Transport, *person, net.Conn, error) {
	t.Helper()
	tr, p := &Transport{firstOutputWait: testTimeout, exitTimeout: testTimeout}, newPerson()
	if command == closesAndWaits {
		tr.exitTimeout = 0 // this program must reach the limit
	}
	t.Cleanup(func() { tr.Close() })

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()

	conn, err := tr.StartProxyCommand(ctx, p, "target", sdk.Target{
		Proxy:          sdk.Proxy{Command: command, Environ: append(os.Environ(), "SHELL=/bin/sh")},
		ConnectTimeout: timeout,
	})
	if err == nil {
		t.Cleanup(func() { conn.Close() })
	}

	return tr, p, conn, err
}

const closesAndWaits = "sh -c 'exec >&- <&-; exec sleep 60'"

func TestProgramFailureGivesErrorWithCause(t *testing.T) {
	for what, c := range map[string]struct{ command, message, said string }{
		"not found":        {"no-such-program-anywhere", "exit status 127", "not found"},
		"exits":            {"sh -c 'echo because >&2; exit 9'", `exit status 9; its last output was "because"`, "because\n"},
		"is killed":        {"sh -c 'kill -9 $$'", "signal: killed", ""},
		"closes and waits": {closesAndWaits, "closed its standard output", ""},
	} {
		_, p, _, err := start(t, c.command, 0)
		if err == nil || !errors.Is(err, sdk.ErrUnreachable) ||
			!strings.Contains(err.Error(), strconv.Quote(c.command)) || !strings.Contains(err.Error(), c.message) {
			t.Errorf("%s: start(c.command, 0): got %v, want ErrUnreachable naming the command and the cause", what, err)
		}
		if !strings.Contains(p.receivedOutput(), c.said) {
			t.Errorf("%s: the person saw %q", what, p.receivedOutput())
		}
	}
}

func TestProgramWithoutOutputGivesConnection(t *testing.T) { // some servers send nothing before the client does
	_, _, conn, err := start(t, "cat", 50*time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	b := make([]byte, 5)
	if _, err := io.ReadFull(conn, b); err != nil || string(b) != "hello" {
		t.Fatalf(`reading the connection: got %q, error %v; want "hello"`, string(b), err)
	}
}

func TestProgramEndIsReported(t *testing.T) {
	_, p, conn, err := start(t, "sh -c 'echo SSH-2.0-x; read x; exit 4'", 0)
	if err != nil {
		t.Fatal(err)
	}
	conn.Write([]byte("\n"))
	if got := <-p.lost; got != "target: the proxy command ended: exit status 4" {
		t.Errorf(`got %q, want "target: the proxy command ended: exit status 4"`, got)
	}
}

func TestCloseEndsProgram(t *testing.T) { // R41
	for what, command := range map[string]string{
		"ends after SIGHUP": "sh -c 'echo $$; exec sleep 600'",
		"ignores SIGHUP":    "sh -c 'trap \"\" HUP; echo $$; while :; do sleep 1; done'",
	} {
		tr, p, conn, err := start(t, command, 0)
		if err != nil {
			t.Fatal(err)
		}

		b := make([]byte, 16)
		n, err := conn.Read(b)
		if err != nil {
			t.Fatal(err)
		}

		pid, err := strconv.Atoi(strings.TrimSpace(string(b[:n])))
		if err != nil {
			t.Fatal(err)
		}

		tr.Close()
		if err := syscall.Kill(pid, 0); !errors.Is(err, syscall.ESRCH) {
			t.Errorf("%s: %d still runs: %v", what, pid, err)
		}

		select {
		case l := <-p.lost:
			t.Errorf("%s: %s", what, l)
		default:
		}

		if _, err := tr.StartProxyCommand(t.Context(), p, "target", sdk.Target{Proxy: sdk.Proxy{Command: "cat"}}); err == nil {
			t.Error("a closed transport starts programs")
		}
	}
}

func TestProgramGetsShellDirectoryAndEnvironment(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir()) // pwd prints the resolved path
	if err != nil {
		t.Fatal(err)
	}

	shell := filepath.Join(t.TempDir(), "shell")
	if err := os.WriteFile(shell, []byte("#!/bin/sh\nA_SHELL=mine exec /bin/sh \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}

	tr := &Transport{}
	defer tr.Close()

	conn, err := tr.StartProxyCommand(t.Context(), newPerson(), "target", sdk.Target{Proxy: sdk.Proxy{Dir: dir, Environ: []string{"SHELL=" + shell, "WORD=a b"},
		Command: `sh -c 'printf "%s|%s|%s\n" "$A_SHELL" "$WORD" "$(pwd)"; cat'`}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	want := "mine|a b|" + dir + "\n"
	b := make([]byte, len(want))
	if _, err := io.ReadFull(conn, b); err != nil || string(b) != want {
		t.Errorf("reading the connection: got %q, error %v; want the program's directory and environment", b, err)
	}
}

func TestProgramThatPassesNoConnectionCausesError(t *testing.T) {
	tr := &Transport{}
	defer tr.Close()
	for what, command := range map[string]string{"nothing": "true", "text": "echo hello", "never": "sleep 60"} {
		_, err := tr.StartProxyCommand(t.Context(), newPerson(), "target", sdk.Target{
			Proxy:          sdk.Proxy{Command: command, PassesDescriptor: true},
			ConnectTimeout: 200 * time.Millisecond,
		})
		if err == nil || !strings.Contains(err.Error(), strconv.Quote(command)) {
			t.Errorf("%s: Start: got %v, want an error that names the command", what, err)
		}
	}
}

func TestProgramDiesWithPlugin(t *testing.T) { // R41
	tier.NeedLinux(t)
	// The test starts itself in a child process, which acts as the plugin and starts a
	// program. When the child process is killed, the program must end too.
	if os.Getenv("PROXY_CHILD") != "" {
		conn, err := (&Transport{}).StartProxyCommand(t.Context(), newPerson(), "target",
			sdk.Target{Proxy: sdk.Proxy{Command: os.Getenv("PROXY_CHILD"), Environ: os.Environ()}})
		if err != nil {
			t.Fatal(err)
		}
		io.Copy(os.Stdout, conn)
		return
	}

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	cmd := exec.Command(self, "-test.run=^TestProgramDiesWithPlugin$")
	cmd.Env = append(os.Environ(), "PROXY_CHILD=sh -c 'trap \"\" HUP TERM; echo pid $$; exec sleep 600'")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	var pid int
	if _, err := fmt.Fscanf(out, "pid %d\n", &pid); err != nil {
		t.Fatal(err)
	}

	cmd.Process.Kill()
	cmd.Wait()
	deadline := time.Now().Add(30 * time.Second)
	for syscall.Kill(pid, 0) == nil {
		if b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)); strings.Contains(string(b), ") Z ") {
			return // the program has ended; it is a zombie until another process reaps it
		}
		if time.Now().After(deadline) {
			t.Fatalf("%d still runs", pid)
		}
		time.Sleep(5 * time.Millisecond)
	}
}
