package session

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/reach"
)

type killOptions struct {
	machine, session string
	signal           string
}

func killCommand(via reach.Reach) *command.Command {
	var opts killOptions
	return &command.Command{
		Name:    "kill",
		Args:    "MACHINE SESSION",
		Summary: "send a signal to a session",
		Help: "TERM asks the command to end; KILL ends it. TERM, KILL, INT, QUIT and HUP go to every process that the command has started. " +
			"When the command has ended, the others get ten seconds before SIGKILL. An order that gets one of these signals fails, whatever its exit code. " +
			"Any other signal goes to the command's process group. fleet sessions shows how the session ended, or that processes survive.",
		Min: 2, Max: 2,
		Positional: []*string{&opts.machine, &opts.session},
		Flags: command.JSONFlags(false).With(
			command.String(&opts.signal, "signal", "TERM", "`SIGNAL` to send, such as TERM or KILL").Alias("s"),
		),
		Run: func(ctx context.Context, c *command.Call) error { return runKill(ctx, c, via, opts) },
	}
}

func runKill(ctx context.Context, c *command.Call, via reach.Reach, opts killOptions) error {
	signal := cmp.Or(signalNames[opts.signal], opts.signal)
	if err := cmp.Or(checkSignal(signal), checkSession(opts.session)); err != nil {
		return err
	}
	agent, err := via.Agent(ctx, c, opts.machine)
	if err != nil {
		return err
	}
	defer agent.Close()
	session, err := agent.Signal(ctx, opts.session, signal)
	return c.Show(agent.One.About(session), err, nil)
}

// signalNames maps signal numbers to names, for the numbers that are the same on every system.
var signalNames = map[string]string{"1": "HUP", "2": "INT", "3": "QUIT", "6": "ABRT", "9": "KILL", "14": "ALRM", "15": "TERM"}

// otherSignals lists signals that exist only on some systems. The remote machine may support them even if this
// computer does not.
var otherSignals = []string{"EMT", "INFO", "PWR", "STKFLT", "POLL", "IO"}

// checkSignal returns an error if no system has a signal with this name.
func checkSignal(name string) error {
	short := strings.TrimPrefix(strings.ToUpper(name), "SIG")
	if unix.SignalNum("SIG"+short) == 0 && !slices.Contains(otherSignals, short) {
		return fault.Usagef("--signal: unknown signal %q", name).WithHint("use a name such as TERM, INT, HUP, USR1 or KILL")
	}
	return nil
}
