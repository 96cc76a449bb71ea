//go:build integration

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"fleet.example/fleet/core/cli/agent"
	"fleet.example/fleet/core/cli/file"
	"fleet.example/fleet/core/cli/session"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/workspace"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// fleet runs a data path command of the CLI against this machine's sockets.
func (m *machine) fleet(stdin string, args ...string) (out, errOut string, exit int) {
	m.t.Helper()
	return m.fleetOver(cliTarget{m}, stdin, args...)
}

// fleetOver is like fleet, but connects to the agent through the given target.
func (m *machine) fleetOver(to reach.Target, stdin string, args ...string) (out, errOut string, exit int) {
	m.t.Helper()
	var o bytes.Buffer
	errOut, exit = m.fleetTo(&o, to, stdin, args...)
	return o.String(), errOut, exit
}

// fleetTo is like fleetOver, but writes standard output to out.
func (m *machine) fleetTo(out io.Writer, to reach.Target, stdin string, args ...string) (errOut string, exit int) {
	m.t.Helper()
	var e bytes.Buffer
	exit = m.fleetApp(to).Main(append([]string{"fleet"}, args...), command.IO{Stdin: strings.NewReader(stdin), Stdout: out, Stderr: &e,
		Getenv: func(string) string { return "" }})
	return e.String(), exit
}

// fleetApp returns the CLI with only the data path commands.
func (m *machine) fleetApp(to reach.Target) *command.App {
	via := reachOver(to)
	commands := slices.Concat(agent.Commands(installenv.Build{}, via), file.Commands(via), session.Commands(via), []*command.Command{workspace.Command(via)})
	return &command.App{Name: "fleet", Summary: "x", Version: "1", Commands: commands}
}

// reachOver connects to the target, whatever machine is named.
func reachOver(to reach.Target) reach.Reach {
	return reach.Reach{
		Find: func(_ context.Context, _ *factory.Call, word string) (lookup.Machine, error) {
			return lookup.Machine{ID: "m_x", Name: word, Link: new(localstate.Link)}, nil
		},
		Open: func(context.Context, *factory.Call, lookup.Machine) (reach.Target, error) { return to, nil },
	}
}

// output collects output that tests can read while it is being written.
type output struct {
	mu sync.Mutex
	b  []byte
}

func (s *output) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.b = append(s.b, p...)
	return len(p), nil
}

func (s *output) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return string(s.b)
}

type cliTarget struct{ *machine }

func (cliTarget) ID() string   { return "m_x" }
func (cliTarget) Name() string { return "box" }
func (cliTarget) Close() error { return nil }

func (t cliTarget) StartOrStopAgent(_ context.Context, verb string) (*wire.AgentStatus, error) {
	out, errOut, exit := t.agentd("", verb, "--json")
	if exit != 0 {
		return nil, fault.New(fault.Failure, "x", "%s", errOut)
	}
	var s wire.AgentStatus
	return &s, json.Unmarshal([]byte(out), &s)
}

func (cliTarget) AwaitSignOfLife(context.Context) error { return nil }

func TestExecCommand(t *testing.T) { // R33, R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	env := m.root + "/env"
	if err := os.WriteFile(env, []byte("# comment\nFROM_FILE=a b=c\n\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, x := range []struct {
		stdin  string
		args   []string
		out    string
		errOut string
		exit   int
	}{
		{args: []string{"exec", "box", "--", "sh", "-c", "echo out; echo err >&2; exit 7"}, out: "out\n", errOut: "err\n", exit: 7},
		{args: []string{"exec", "box", "--", "cat"}, stdin: "not passed on"},
		{args: []string{"exec", "-i", "box", "--", "cat"}, stdin: "passed on", out: "passed on"},
		{args: []string{"exec", "box", "--env", "A=1,2 ", "--env-file", env, "--", "sh", "-c", `echo "$A|$FROM_FILE"`}, out: "1,2 |a b=c\n"},
		{
			args:   []string{"exec", "box", "--", "kill -9 me"},
			errOut: "fleet: box: kill -9 me: executable file not found in $PATH\nhint: fleet runs the command without a shell; to use one:\n      fleet exec box -- sh -c 'kill -9 me'\n",
			exit:   127,
		},
		{args: []string{"exec", "box", "--", "sh", "-c", "kill -9 $$"}, exit: 137},
		{args: []string{"exec", "box", "--dir", "", "--", "pwd"}, errOut: "fleet: --dir is empty\n", exit: 2},
		{args: []string{"exec", "box", "-w", "none", "--", "true"}, errOut: "fleet: no workspace named \"none\"\n", exit: 255},
		{args: []string{"exec", "box", "--env", "A", "--", "true"}, errOut: "fleet: --env must be K=V\n", exit: 2},
		{args: []string{"attach", "box", "s_aaaaaaaaaa"}, errOut: "fleet: no such session\n", exit: 255},
		{args: []string{"kill", "box", "s_aaaaaaaaaa"}, errOut: "fleet: no such session\n", exit: 5},
	} {
		out, errOut, exit := m.fleet(x.stdin, x.args...)
		if out != x.out || errOut != x.errOut || exit != x.exit {
			t.Errorf("%v: exit %d, stdout %q, stderr %q", x.args, exit, out, errOut)
		}
	}
}

// fleet exits even if its output pipe is full and nobody reads it.
func TestExecEndsWithFullOutputPipe(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	read, full, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	defer full.Close()

	app := m.fleetApp(cliTarget{m})
	notify := func(c chan<- os.Signal, _ ...os.Signal) func() {
		done := make(chan struct{})
		go func() {
			if _, err := io.ReadFull(read, make([]byte, 1)); err == nil {
				for _, sig := range []os.Signal{os.Interrupt,
					syscall.SIGTERM} { // two different signals, because an immediate repeat of one signal would count only once
					select {
					case c <- sig:
					case <-done:
					}
				}
			}
		}()

		return func() { close(done) }
	}

	var said output
	exit := app.Main([]string{"fleet", "exec", "box", "--", "sh", "-c", "trap '' INT; exec cat /dev/zero"},
		command.IO{Stdin: strings.NewReader(""), Stdout: full, Stderr: &said, NotifySignals: notify, Getenv: func(string) string { return "" }})
	if exit != fault.Interrupted || !strings.Contains(said.String(), "the session is still running") {
		t.Errorf("exit %d: %s", exit, said.String())
	}
	m.killSessionHosts()
}

func TestExecAndShellStartInRequestedDirectory(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	account, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}

	path, errOut, exit := m.fleet("", "workspace", "create", "box", "ws")
	if path = strings.TrimSpace(path); exit != 0 {
		t.Fatalf("fleet workspace create box ws: got exit %v, stderr %q; want exit 0", exit, errOut)
	}

	if err := os.Mkdir(path+"/sub", 0o700); err != nil {
		t.Fatal(err)
	}

	for flags, want := range map[string]string{"": account.HomeDir, "--dir /usr": "/usr", "--dir ..": filepath.Dir(account.HomeDir),
		"-w ws": path, "-w ws --dir sub": path + "/sub", "-w ws --dir /usr": "/usr"} {
		words := append([]string{"box"}, strings.Fields(flags)...)
		if out, errOut, exit := m.fleet("", append(append([]string{"exec"}, words...), "--", "pwd")...); out != want+"\n" {
			t.Errorf("exec %s: exit %d, %q, %s", flags, exit, out, errOut)
		}
		// A login shell can print something itself, so the command writes to a file.
		if _, errOut, exit := m.fleet("pwd >"+m.root+"/pwd", append([]string{"shell"}, words...)...); exit != 0 || read(t, m.root+"/pwd") != want+"\n" {
			t.Errorf("shell %s: exit %d, %s", flags, exit, errOut)
		}
	}
}

func TestSessionCommands(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	out, errOut, exit := m.fleet("", "sessions", "box", "--json")

	var list wire.Sessions
	if exit != 0 || json.Unmarshal([]byte(out), &list) != nil || list.Sessions == nil || len(list.Sessions) != 0 {
		t.Fatalf("listing sessions: got exit %v, output %v, stderr %q; want exit 0 and an empty JSON list", exit, out, errOut)
	}

	out, errOut, exit = m.fleet("", "exec", "--detach", "box", "--", "sh", "-c", "echo one; sleep 1000; echo two")
	id := strings.TrimSpace(out)
	if exit != 0 || !strings.HasPrefix(id, "s_") {
		t.Fatalf(`fleet exec --detach box: got exit %v, stdout %q, stderr %q; want exit 0 and id starting with "s_"`, exit, out, errOut)
	}

	m.waitForOutput(id, "one\n")
	m.fleet("", "workspace", "create", "box", "task")
	m.fleet("", "exec", "box", "-w", "task", "--", "echo", "ended")
	if out, _, exit = m.fleet("", "sessions", "box"); exit != 0 || !strings.Contains(out, " task       echo ended\n") {
		t.Fatalf(`fleet sessions box: got exit %v, stdout %q; want exit 0 and stdout containing " task       echo ended\n"`, exit, out)
	}

	out, _, exit = m.fleet("", "sessions", "box", "--running")
	if exit != 0 || !strings.Contains(out, id+"  running") ||
		!strings.Contains(out, "sh -c 'echo one; sleep 1000; echo two'") || strings.Contains(out, "ended") {
		t.Fatal(exit, out)
	}

	if _, _, exit = m.fleet("", "drain", "box", "--wait", "--timeout", "1s"); exit != 8 {
		t.Fatalf("exit %d after the timeout of a drain", exit)
	}
	if _, errOut, exit = m.fleet("", "exec", "box", "--", "true"); exit != 255 ||
		!strings.Contains(errOut, "draining") || !strings.Contains(errOut, "fleet undrain box\n") {
		t.Fatalf(`fleet exec box -- true: got exit %v, stderr %q; want exit 255, stderr containing "draining" and "fleet undrain box\n"`, exit, errOut)
	}
	if _, errOut, exit = m.fleet("", "kill", "box", id, "--signal", "KILL"); exit != 0 {
		t.Fatalf("fleet kill box: got exit %v, stderr %q; want exit 0", exit, errOut)
	}

	if out, errOut, exit = m.fleet("", "attach", "box", id); exit != 137 || out != "one\n" {
		t.Fatalf(`fleet attach box: got exit %v, stdout %q, stderr %q; want exit 137 and stdout "one\n"`, exit, out, errOut)
	}
	if _, errOut, exit = m.fleet("", "drain", "box", "--wait", "--timeout", "30s"); exit != 0 {
		t.Fatalf("fleet drain box --wait --timeout: got exit %v, stderr %q; want exit 0", exit, errOut)
	}
	if _, errOut, exit = m.fleet("", "undrain", "box"); exit != 0 {
		t.Fatalf("fleet undrain box: got exit %v, stderr %q; want exit 0", exit, errOut)
	}

	if out, errOut, exit = m.fleet("", "logs", "box", "-n", "1"); exit != 0 || strings.Count(out, "\n") != 1 {
		t.Fatalf("fleet logs box -n 1: got exit %v, stdout %q, stderr %q; want exit 0 and one line", exit, out, errOut)
	}
}

func TestRestartStopAndStartCommands(t *testing.T) { // R29
	t.Parallel()
	m, p, _ := installed(t)
	b, _ := json.Marshal(wire.ServiceRecord{Schema: wire.SchemaService, Manager: "plain",
		StartCommand: []string{
			"sh",
			"-c",
			fmt.Sprintf("nohup %s/current/agentd run --data %s --runtime %s >/dev/null 2>&1 & echo $! >%s/pid", m.data, m.data, m.run, m.root),
		}})

	if err := os.WriteFile(m.data+"/service.json", b, 0o600); err != nil {
		t.Fatal(err)
	}

	m.start()
	p.Await(t, "a check", isCheckIn)
	if _, errOut, exit := m.fleet("", "restart", "box"); exit != 0 || !strings.Contains(errOut, "box: running") {
		t.Fatalf(`fleet restart box: got exit %v, stderr %q; want exit 0 and stderr containing "box: running"`, exit, errOut)
	}

	if _, errOut, exit := m.fleet("", "stop", "box"); exit != 0 || !strings.Contains(errOut, "box: stopped") {
		t.Fatalf(`fleet stop box: got exit %v, stderr %q; want exit 0 and stderr containing "box: stopped"`, exit, errOut)
	}

	m.waitExit()
	if _, errOut, exit := m.fleet("", "stop", "box"); exit != 0 || !strings.Contains(errOut, "box: stopped") {
		t.Fatal("stopping again", exit, errOut)
	}

	if _, errOut, exit := m.fleet("", "exec", "box", "--", "true"); exit != 255 {
		t.Fatalf("fleet exec box -- true: got exit %v, stderr %q; want exit 255", exit, errOut)
	}
	if _, errOut, exit := m.fleet("", "start", "box"); exit != 0 || !strings.Contains(errOut, "box: running") {
		t.Fatalf(`fleet start box: got exit %v, stderr %q; want exit 0 and stderr containing "box: running"`, exit, errOut)
	}
	if out, errOut, exit := m.fleet("", "exec", "box", "--", "echo", "back"); exit != 0 || out != "back\n" {
		t.Fatalf(`fleet exec box -- echo: got exit %v, stdout %q, stderr %q; want exit 0 and stdout "back\n"`, exit, out, errOut)
	}

	if _, errOut, exit := m.fleet("", "stop", "box"); exit != 0 {
		t.Fatalf("fleet stop box: got exit %v, stderr %q; want exit 0", exit, errOut)
	}
}
