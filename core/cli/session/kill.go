package session

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/system/backoff"
)

type killOptions struct {
	machine, session string
	signal           string
	signalSet        bool
}

func killCommand(via reach.Reach) *command.Command {
	var opts killOptions
	return &command.Command{
		Name:      "kill",
		ArgsUsage: "MACHINE SESSION",
		Summary:   "send a signal to a session",
		Help: "SESSION is the name of one of your sessions, an ID, or an ID prefix. TERM asks the command to exit; KILL forces it to. " +
			"TERM, KILL, INT, QUIT and HUP are sent to every process that the command started. Once the command exits, the remaining " +
			"processes have ten seconds before SIGKILL. An order that receives one of these signals fails, regardless of its exit " +
			"code. Any other signal is sent to the command's process group. Without --signal, a shell also gets HUP, because it " +
			"ignores TERM. fleet waits two seconds for the session to exit, and reports if it is still running.",
		MinArgs: 2, MaxArgs: 2,
		Positional: []*string{&opts.machine, &opts.session},
		Flags: command.JSONFlags(false).With(
			command.String(&opts.signal, "signal", "TERM", "`SIGNAL` to send, such as TERM or KILL").Alias("s").TrackSet(&opts.signalSet),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runKill(ctx, c, via, opts) }),
	}
}

func runKill(ctx context.Context, c *factory.Call, via reach.Reach, opts killOptions) error {
	signal := cmp.Or(signalNames[opts.signal], opts.signal)
	if err := cmp.Or(checkSignal(signal), checkSessionArg(opts.session)); err != nil {
		return err
	}

	agent, err := via.OpenAgent(ctx, c, opts.machine)
	if err != nil {
		return err
	}
	defer agent.Close()

	if !wire.IsSessionID(opts.session) {
		found, err := findSession(ctx, agent, opts.session)
		if err != nil {
			return err
		}
		opts.session = found.ID
	}

	session, err := agent.Signal(ctx, opts.session, signal)
	if err != nil {
		return err
	}

	if isShell := session.PTY && len(session.Argv) == 0; isShell && !opts.signalSet {
		agent.Signal(ctx, opts.session, "HUP") // it fails if the shell has ended; awaitExitBriefly finds any other outcome
	}

	if slices.Contains(terminationSignals, shortSignalName(signal)) {
		session = awaitExitBriefly(ctx, agent, session)
		if session.State == wire.SessionRunning && !c.WantsJSON() {
			warnStillRunning(c.Call, agent.MachineCall.DisplayName(), session, signal)
		}
	}

	return c.PrintResult(agent.MachineCall.WithIDAndName(session), nil, nil)
}

// terminationSignals ask a session to end.
var terminationSignals = []string{"TERM", "KILL", "INT", "QUIT", "HUP"}

// awaitExitBriefly returns the last known state of a session, after its end or after two seconds.
func awaitExitBriefly(ctx context.Context, agent *reach.Agent, session *wire.Session) *wire.Session {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	delays := backoff.Delays{First: 10 * time.Millisecond, Limit: 200 * time.Millisecond}
	for session.State == wire.SessionRunning {
		select {
		case <-ctx.Done():
			return session
		case <-time.After(delays.Next()):
		}
		if now, err := agent.Session(ctx, session.ID); err == nil {
			session = now
		}
	}

	return session
}

func warnStillRunning(c *command.Call, machine string, session *wire.Session, signal string) {
	next := remedy.Fix("to force it to exit", "kill", machine, session.ID, "--signal", "KILL")
	if shortSignalName(signal) == "KILL" || session.OrderID != "" { // a second signal would end the undo of an order
		next = remedy.Inspect("to see its state", "sessions", machine, "--running")
	}
	c.Notef("fleet: the signal was sent, but the session is still running; %s", next.Sentence())
}

func shortSignalName(signal string) string { return strings.TrimPrefix(strings.ToUpper(signal), "SIG") }

// signalNames maps signal numbers to names, for the numbers that are the same on every system.
var signalNames = map[string]string{"1": "HUP", "2": "INT", "3": "QUIT", "6": "ABRT", "9": "KILL", "14": "ALRM", "15": "TERM"}

// platformSignals lists signals that exist only on some systems. The remote machine may support them even if this
// computer does not.
var platformSignals = []string{"EMT", "INFO", "PWR", "STKFLT", "POLL", "IO"}

// checkSignal returns an error if no system has a signal with this name.
func checkSignal(name string) error {
	short := shortSignalName(name)
	if unix.SignalNum("SIG"+short) == 0 && !slices.Contains(platformSignals, short) {
		return fault.Usagef("--signal: unknown signal %q", name).WithHint("use a name such as TERM, INT, HUP, USR1 or KILL")
	}
	return nil
}
