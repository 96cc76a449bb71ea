package agentcmd

import (
	"context"
	"errors"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

// Commands returns the commands that connect to the agent of a machine.
func Commands(via reach.Reach) []*command.Command {
	return []*command.Command{
		execCommand(via), shellCommand(via), rshCommand(via), sessionsCommand(via), attachCommand(via), killCommand(via),
		logsCommand(via), cpCommand(via), fileCommand(via), forwardCommand(via), workspaceCommand(via),
		stopCommand(via), startCommand(via), restartCommand(via),
		drainCommand(via), undrainCommand(via), probeCommand(via),
	}
}

// agentDeed returns a command that acts on each machine's agent and then prints the agent's state.
func agentDeed(via reach.Reach, cmd command.Command, does string, do func(context.Context, *fanout.One, reach.Target, *agentclient.Client) (*wire.AgentStatus, error)) *command.Command {
	spec := fanout.Spec{Does: does, Linked: true}
	cmd.Args, cmd.Max = "MACHINE|SELECTOR", 1
	cmd.Flags = append(append(command.JSONFlags(true), cmd.Flags...), spec.Flags()...)
	cmd.Run = func(ctx context.Context, c *command.Call) error {
		return reach.OnAgents(ctx, c, via, spec, func(ctx context.Context, o *fanout.One, t reach.Target, a *agentclient.Client) (fanout.Outcome, error) {
			s, err := do(ctx, o, t, a)
			if err != nil {
				return fanout.Outcome{}, err
			}
			return fanout.Outcome{Document: s, Words: stateWords(s)}, nil
		})
	}
	return &cmd
}

func killCommand(via reach.Reach) *command.Command {
	return &command.Command{Name: "kill", Args: "MACHINE SESSION", Summary: "send a signal to a session", Min: 2, Max: 2,
		Flags: append(command.JSONFlags(false), command.String(nil, "signal", "TERM", "`SIGNAL` to send, such as TERM or KILL").Alias("s")),
		Help:  "TERM asks the command to end; KILL ends it. fleet sends the signal to the process group of the session. fleet sessions shows how the session ended.",
		Run: func(ctx context.Context, c *command.Call) error {
			sig := c.String("signal")
			if name, ok := numbered[sig]; ok {
				sig = name
			}
			if err := checkSignal(sig); err != nil {
				return err
			}
			if err := checkSession(c.Arg(1)); err != nil {
				return err
			}
			return reach.WithAgent(ctx, c, via, func(_ *fanout.One, _ reach.Target, a *agentclient.Client) error {
				s, err := a.Signal(ctx, c.Arg(1), sig)
				return c.Show(s, err, nil)
			})
		}}
}

// numbered maps signal numbers to names, for the numbers that are the same on every system.
var numbered = map[string]string{"1": "HUP", "2": "INT", "3": "QUIT", "6": "ABRT", "9": "KILL", "14": "ALRM", "15": "TERM"}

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

// checkSession refuses an argument that is not a session ID.
func checkSession(word string) error {
	if !wire.IsSessionID(word) {
		return fault.Usagef("%q is not a session ID such as s_a2b3c4d5e6", word).WithHint("fleet sessions lists the sessions of a machine")
	}
	return nil
}

// remoteExit converts the result of a remote command, including its exit code, to a fanout.Outcome.
func remoteExit(err error) (fanout.Outcome, error) {
	var exit *command.Exit
	if errors.As(err, &exit) {
		return fanout.Outcome{Exit: exit.Status, Printed: true}, nil
	}
	return fanout.Outcome{Printed: true}, err
}
