package fanout

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"unicode/utf8"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// machines returns n machines with names and links.
func machines(n int) []lookup.Machine {
	out := make([]lookup.Machine, n)
	for i := range out {
		out[i] = lookup.Machine{ID: fmt.Sprintf("m_%026d", i), Name: fmt.Sprintf("box-%d", i), Link: &localstate.Link{}}
	}
	return out
}

// use describes one test run of a command: its CommandSpec, the machines that its selector finds, and its MachineFunc.
type use struct {
	spec     CommandSpec
	machines []lookup.Machine
	do       MachineFunc
	table    func([]Success) error
	stdout   io.Writer          // standard output of the command; nil for a buffer
	cancel   context.CancelFunc // cancels the command; set when the command runs
	notify   func(chan<- os.Signal, ...os.Signal) (stop func())
}

func (u *use) run(t *testing.T, line string) (out, errOut string, exit int) {
	t.Helper()
	app := &command.App{Name: "fleet", Commands: []*command.Command{{
		Name: "do", ArgsUsage: "MACHINE", MaxArgs: -1, Flags: append(command.JSONFlags(true), u.spec.Flags()...), FailureExitOverride: u.spec.FailureExitCode,
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			ctx, u.cancel = context.WithCancel(ctx)
			defer u.cancel()
			sel, err := u.spec.ParseSelection(c.Call)
			if err != nil {
				return err
			}
			return sel.RunEach(ctx, c, u.machines, u.do, u.table)
		})}}}

	var o, e bytes.Buffer
	std := command.IO{Stdin: strings.NewReader(""), Stdout: &o, Stderr: &e, Getenv: func(string) string { return "" }}
	std.NotifySignals = u.notify
	if u.stdout != nil {
		std.Stdout = u.stdout
	}

	exit = app.Main(append([]string{"fleet", "do"}, strings.Fields(line)...), std)
	return o.String(), e.String(), exit
}

// mixed succeeds, except on box-1, where fleet fails, and on box-3, where the remote command
// fails.
func mixed(_ context.Context, o *MachineCall) (Outcome, error) {
	switch o.Name {
	case "box-1":
		return Outcome{}, fault.New(fault.Unreachable, "ssh_unreachable",
			"cannot reach box-1.example.org port 22:\nno route to \x1b[31mhost, and this goes on for longer than a line").
			WithHint("fleet test box-1.example.org")
	case "box-3":
		return Outcome{ExitCode: 7}, nil
	}
	return Outcome{JSONDocument: map[string]string{"state": "stopped"}, Description: "stopped"}, nil
}

func TestEveryMachineHasOneResult(t *testing.T) {
	many := append(machines(4), lookup.Machine{ID: "m_" + strings.Repeat("z", 26), Name: strings.Repeat("long-", 12) + "end"})
	for name, line := range map[string]string{"many": "--all", "many-json": "--all --json", "many-jsonl": "--all --jsonl --parallel 1",
		"many-dry": "--all --dry-run", "many-dry-jsonl": "--all --dry-run --jsonl"} {
		u := &use{spec: CommandSpec{DryRunVerb: "stop", NeedsSSHLink: true}, machines: many, do: mixed}
		out, errOut, exit := u.run(t, line)
		if exit != fault.Partial {
			t.Errorf("%s: exit %d", name, exit)
		}

		for l := range strings.Lines(out + errOut) {
			if n := utf8.RuneCountInString(strings.TrimSuffix(l, "\n")); n > 80 && !strings.Contains(name, "json") &&
				!strings.Contains(l, "hint: ") { // hints may be longer, because people paste them
				t.Errorf("%s: %d characters: %s", name, n, l)
			}
		}
		golden.Text(t, name, "$ fleet do "+line+"\n"+out+"--- stderr\n"+errOut)
	}
}

func TestResultsAreSorted(t *testing.T) {
	const n = 8
	turn := make([]chan struct{}, n+1)
	for i := range turn {
		turn[i] = make(chan struct{})
	}

	close(turn[n])
	u := &use{spec: CommandSpec{}, machines: machines(n), do: func(_ context.Context, o *MachineCall) (Outcome, error) {
		var i int
		fmt.Sscanf(o.Name, "box-%d", &i)
		<-turn[i+1] // each machine waits for the next one, so the last one ends first
		close(turn[i])
		return Outcome{Description: "done"}, nil
	}}

	out, _, _ := u.run(t, "--all")
	var names []string
	for l := range strings.Lines(out) {
		names = append(names, strings.Fields(l)[1])
	}

	if len(names) != n || !slices.IsSorted(names) {
		t.Errorf("results: got %v, want all machines in sorted order", names)
	}
}

func TestParallelLimitsRunningMachines(t *testing.T) {
	for _, limit := range []int32{1, 3} {
		var now, most atomic.Int32
		gate := make(chan struct{})
		var once sync.Once

		u := &use{machines: machines(9), do: func(context.Context, *MachineCall) (Outcome, error) {
			n := now.Add(1)
			defer now.Add(-1)
			for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
			}
			if n == limit {
				once.Do(func() { close(gate) }) // the --parallel limit is reached, so let the machines finish
			}
			<-gate
			return Outcome{}, nil
		}}

		if _, errOut, exit := u.run(t, fmt.Sprintf("--all --parallel %d", limit)); exit != 0 || most.Load() != limit || errOut != "9 ok, 0 failed\n" {
			t.Errorf("exit %d, %d machines at the same time, want %d: %s", exit, most.Load(), limit, errOut)
		}
	}
}

func TestMaxFailedStartsNoFurtherMachine(t *testing.T) {
	begun := 0
	u := &use{spec: CommandSpec{}, machines: machines(5), do: func(ctx context.Context, o *MachineCall) (Outcome, error) {
		begun++
		if ctx.Err() != nil {
			t.Error("running work was canceled")
		}
		return Outcome{}, errors.New("no")
	}}

	out, _, exit := u.run(t, "--all --jsonl --parallel 1 --max-failed 2")
	lines := strings.Split(strings.TrimSpace(out), "\n")
	if exit != fault.Partial || begun != 2 || len(lines) != 6 {
		t.Fatalf("exit %d, %d begun: %s", exit, begun, out)
	}

	var sum wire.Summary
	if err := json.Unmarshal([]byte(lines[5]), &sum); err != nil || sum != (wire.Summary{Schema: wire.SchemaSummary, Failed: 2, NotBegun: 3}) {
		t.Errorf("summary: got sum %+v, error %v; want 2 failed and 3 not begun", sum, err)
	}

	var r wire.Result
	if err := json.Unmarshal([]byte(lines[3]), &r); err != nil || r.OK || r.Status != wire.StatusNotBegun || r.Error.Message != "not begun: 2 machines failed" {
		t.Errorf("%s: result: got %v, want not begun because 2 machines failed", lines[3], err)
	}

	if _, errOut, _ := u.run(t, "--all --parallel 1 --max-failed 2"); !strings.HasSuffix(errOut, `
failed: box-[0-1] (2)
not begun: box-[2-4] (3)
to retry on these machines: fleet do 'box-[0-4]' --parallel 1 --max-failed 2
0 ok, 2 failed, 3 not begun
`) {
		t.Error(errOut)
	}
}

func TestMaxFailedStopsWaiting(t *testing.T) {
	u := &use{spec: CommandSpec{StartsAllAtOnce: true}, machines: machines(40), do: func(ctx context.Context, o *MachineCall) (Outcome, error) {
		if o.Name == "box-7" {
			return Outcome{}, errors.New("gone")
		}
		<-ctx.Done()
		return Outcome{}, ctx.Err()
	}}
	if _, errOut, exit := u.run(t, "--all --max-failed 1"); exit != fault.Partial || !strings.HasSuffix(errOut, "0 ok, 1 failed, 39 not begun\n") {
		t.Errorf("exit %d: %s", exit, errOut)
	}
}

func TestHangupStartsNoFurtherMachine(t *testing.T) { // R42
	if signal.Ignored(syscall.SIGHUP) {
		t.Skip("SIGHUP is ignored, as under nohup")
	}

	var listeners []chan<- os.Signal
	u := &use{spec: CommandSpec{StreamsOutput: true, OutputIsFinite: true}, machines: machines(3)}
	u.notify = func(c chan<- os.Signal, signals ...os.Signal) func() {
		if slices.Contains(signals, os.Signal(syscall.SIGHUP)) {
			listeners = append(listeners, c)
		}
		return func() {}
	}

	var started []string
	u.do = func(_ context.Context, o *MachineCall) (Outcome, error) {
		started = append(started, o.Name)
		for _, c := range listeners {
			c <- syscall.SIGHUP
		}
		listeners = nil
		return Outcome{}, nil
	}

	_, errOut, exit := u.run(t, "--all --parallel 1")
	if exit == 0 || len(started) != 1 {
		t.Errorf("got exit %d after starting %v, want a failure after one machine: %s", exit, started, errOut)
	}
}

func TestInterruptStartsNoFurtherMachine(t *testing.T) {
	u := &use{machines: machines(4)}
	u.do = func(ctx context.Context, o *MachineCall) (Outcome, error) {
		if o.Name == "box-1" {
			u.cancel()
			<-ctx.Done()
			return Outcome{}, ctx.Err()
		}
		return Outcome{Description: "done"}, nil
	}

	out, errOut, exit := u.run(t, "--all --parallel 1")
	if exit != fault.Interrupted || strings.Count(out, "done") != 1 || !strings.Contains(errOut, "1 ok, 1 failed, 2 not begun\n") {
		t.Errorf("exit %d: %s%s", exit, out, errOut)
	}
}

type broken struct{}

func (broken) Write([]byte) (int, error) { return 0, errors.New("no reader") }

func TestClosedOutputStopsTheRun(t *testing.T) {
	begun := 0
	u := &use{spec: CommandSpec{StreamsOutput: true}, machines: machines(50), stdout: broken{}, do: func(_ context.Context, o *MachineCall) (Outcome, error) {
		begun++
		_, err := io.WriteString(o.RawOut, "line\n")
		return Outcome{}, err
	}}
	if _, errOut, exit := u.run(t, "--all --parallel 1"); exit != fault.Failure || begun != 1 || !strings.Contains(errOut, "cannot write output: no reader") {
		t.Errorf("exit %d, %d begun: %s", exit, begun, errOut)
	}
}

func TestErrorOfSingleMachineIsErrorOfCommand(t *testing.T) {
	u := &use{spec: CommandSpec{DryRunVerb: "stop", FailureExitCode: fault.ExecFailure}, machines: machines(1), do: func(context.Context, *MachineCall) (Outcome, error) {
		return Outcome{}, fault.New(fault.NotFound, "no_destination", "no way")
	}}
	if out, errOut, exit := u.run(t, "box"); exit != 255 || out != "" || errOut != "fleet: no way\n" {
		t.Errorf("exit %d: %s%s", exit, out, errOut)
	}

	if out, _, exit := u.run(t, "--all --jsonl"); exit != fault.Partial ||
		!strings.Contains(out, `"ok":false,"exit":255,"error":{"code":"no_destination","message":"no way","exit":255},`+endOfFirst) {
		t.Errorf("exit %d: %s", exit, out)
	}

	u.do = func(context.Context, *MachineCall) (Outcome, error) { return Outcome{ExitCode: 42}, nil }
	if out, errOut, exit := u.run(t, "box"); exit != 42 || out+errOut != "" {
		t.Errorf("exit %d: %s%s", exit, out, errOut)
	}

	u.do = func(context.Context, *MachineCall) (Outcome, error) {
		return Outcome{JSONDocument: map[string]int{"x": 1}, Description: "stopped"}, nil
	}
	if out, errOut, exit := u.run(t, "box"); exit != 0 || out != "" || errOut != "box-0: stopped\n" {
		t.Errorf("exit %d: %s%s", exit, out, errOut)
	}

	if out, errOut, exit := u.run(t, "box --jsonl"); exit != 0 || out != `{"x":1,`+endOfFirst || errOut != "" {
		t.Errorf("exit %d: %s%s", exit, out, errOut)
	}

	u.do = nil
	if out, _, exit := u.run(t, "box --dry-run"); exit != 0 || out != "box-0  would stop\n" {
		t.Errorf("exit %d: %s", exit, out)
	}
}

func TestEmptySelectionSucceeds(t *testing.T) {
	u := &use{spec: CommandSpec{DryRunVerb: "stop"}}
	for line, want := range map[string]string{"--all": "no machines\n", "--all --jsonl": `{"schema":"fleet.summary/v1","ok":0,"failed":0}` + "\n",
		"--all --json": "{\n  \"schema\": \"fleet.results/v1\",\n  \"results\": [],\n  \"ok\": 0,\n  \"failed\": 0\n}\n"} {
		if out, errOut, exit := u.run(t, line); exit != 0 || out+errOut != want {
			t.Errorf("%s: exit %d: %s%s", line, exit, out, errOut)
		}
	}
}

func TestMachinesWithSameNameShowIDs(t *testing.T) {
	two := machines(2)
	two[1].Name = two[0].Name
	u := &use{spec: CommandSpec{StreamsOutput: true}, machines: two, do: func(_ context.Context, o *MachineCall) (Outcome, error) {
		_, err := io.WriteString(o.RawOut, "x")
		return Outcome{}, err
	}}
	if out, _, _ := u.run(t, "--all --parallel 1"); out != two[0].ID+": x\n"+two[1].ID+": x\n" {
		t.Errorf(`run("--all --parallel 1"): got stdout %v, want lines prefixed with IDs`, out)
	}
}

func TestInvalidSelectionsAreUsageErrors(t *testing.T) {
	one, several, gone, wait := CommandSpec{}, CommandSpec{}, CommandSpec{Destructive: true}, CommandSpec{StartsAllAtOnce: true}
	for _, x := range []struct {
		spec  CommandSpec
		line  string
		words string // part of the expected error; "": the command line is valid
	}{
		{one, "a", ""},
		{one, "-l env=prod", ""},
		{one, "--all --parallel 3 --max-failed 1", ""},
		{several, "a b --parallel 2", ""},
		{several, "a --parallel 2", ""},
		{gone, "a b", ""},
		{gone, "--all --yes", ""},
		{gone, "--all --dry-run", ""},
		{gone, "a --yes", ""},
		{wait, "--presence absent --lifecycle unknown --blocker disk_low --agent-version 1", ""},
		{one, "", "MACHINE is missing"},
		{one, "a -l x=y", "not both"},
		{one, "a --all", "not both"},
		{one, "--all -l x=y", "cannot use --all with a selector"},
		{one, "a[3-1]", "cannot expand"},
		{one, "a,b/c", "not a machine ID, a name or a pattern"},
		{one, "--except a", "MACHINE is missing"},
		{one, "a,b -l k=v", "not both"},
		{one, "--all --except a/b", "--except: "},
		{one, "--all --parallel 0", "--parallel must be at least 1"},
		{one, "--all --max-failed -1", "--max-failed at least 0"},
		{one, "--all --parallel x", `--parallel: "x" is neither a whole number nor a percentage`},
		{gone, "--all", "needs --yes"},
		{gone, "-l x=y", "needs --yes"},
		{one, "--all --yes", "unknown flag --yes"},
		{wait, "--all --parallel 2", "unknown flag"},
		{one, "--presence lost", "--presence must be one of present, absent, never"},
		{one, "--lifecycle dead", "--lifecycle must be one of"},
		// An empty variable in a script must not select every machine.
		{gone, "--selector= --yes", "--selector is empty"},
		{one, "a --selector=", "--selector is empty"},
		{one, "--presence=", "--presence must be one of"},
		{one, "--blocker=", "--blocker is empty"},
		{one, "--agent-version=", "--agent-version is empty"},
	} {
		u := &use{spec: x.spec, machines: machines(1), do: func(context.Context, *MachineCall) (Outcome, error) { return Outcome{}, nil }}
		_, errOut, exit := u.run(t, x.line)
		if x.words == "" && exit != 0 || x.words != "" && (exit != fault.Usage || !strings.Contains(errOut, x.words)) {
			t.Errorf("%q: exit %d, want %q: %s", x.line, exit, x.words, errOut)
		}
	}
}

// The name comes from the plane, and people copy the command from the hint into their shell.
func TestHintQuotesNameOfMachine(t *testing.T) {
	m := lookup.Machine{ID: "m_a", Name: "web; reboot"}
	if f := fault.Of(NoSSHDestinationError(factory.CallOf(&command.Call{Getenv: func(string) string { return "" }}),
		m)); f.Hint != "fleet host link 'web; reboot' HOST" {
		t.Errorf(`NoSSHDestinationError: got hint %q, want "fleet host link 'web; reboot' HOST"`, f.Hint)
	}
}

// endOfFirst ends each JSON line about the first machine.
const endOfFirst = `"machine_id":"m_00000000000000000000000000","machine_name":"box-0"}` + "\n"

func TestLinkedMachinesDoNotWaitForRelayedOnes(t *testing.T) {
	all := machines(4)
	for _, i := range []int{0, 2} {
		all[i].Link = nil
		all[i].UsesRelay = true
	}

	u := &use{spec: CommandSpec{DryRunVerb: "drain", NeedsSSHLink: true}, machines: all, do: func(context.Context, *MachineCall) (Outcome, error) {
		return Outcome{Description: "done"}, nil
	}}
	if out, _, _ := u.run(t, "--all --parallel 1"); out != "box-1  done\nbox-3  done\nbox-0  done\nbox-2  done\n" {
		t.Errorf("want the results of the linked machines first, got:\n%s", out)
	}

	if out, errOut, exit := u.run(t, "--all --dry-run"); exit != 0 || !strings.HasPrefix(out, "box-0  would drain\n") {
		t.Errorf("want a sorted dry run that includes relayed machines, got exit %d:\n%s%s", exit, out, errOut)
	}
}

func TestRetryHintOmitsMachinesThatAreUnsafeToRepeat(t *testing.T) {
	u := &use{machines: machines(3), do: func(_ context.Context, o *MachineCall) (Outcome, error) {
		return Outcome{UnsafeToRepeat: o.Name == "box-0"}, errors.New("cut off")
	}}
	if _, errOut, _ := u.run(t, "--all --parallel 1 --max-failed 2"); !strings.Contains(errOut, "these machines: fleet do 'box-[1-2]' ") {
		t.Errorf("want a retry without box-0, got:\n%s", errOut)
	}
	if _, errOut, _ := (&use{machines: machines(1), do: u.do}).run(t, "--all"); strings.Contains(errOut, "retry") {
		t.Errorf("want no retry, got:\n%s", errOut)
	}
}
