package cli

import (
	"context"
	"errors"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

// Target is a machine that a command connects to. No stream to its agent is opened until the SSH account, the
// host key and the plane's machine record have been verified (R5).
type Target interface {
	agentclient.Dialer
	ID() string
	Name() string
	// Control runs `agentd start` or `agentd stop` over SSH, which works even if the agent does not answer. The verb
	// is "start", "stop" or "restart". "restart" is like "start", but does not start an agent that a person has
	// stopped.
	Control(ctx context.Context, verb string) (*wire.AgentStatus, error)
	Close() error
}

// Reach finds machines and connects to their agents.
type Reach struct {
	// Find resolves a MACHINE argument.
	Find fanout.Find
	// Open prepares the connection to the agent of one machine.
	Open func(ctx context.Context, c *command.Call, m fanout.Machine) (Target, error)
	// Behalf is set only when fleet-host runs a command for another fleet process. It represents that process.
	Behalf Behalf
}

// DataPath returns the commands that connect to the agent of a machine.
func DataPath(reach Reach) []*command.Command {
	return []*command.Command{
		execCommand(reach), shellCommand(reach), rshCommand(reach), sessionsCommand(reach), attachCommand(reach), killCommand(reach),
		agentLogsCommand(reach), cpCommand(reach), fileCommand(reach), forwardCommand(reach), workspaceCommand(reach),
		stopCommand(reach), startCommand(reach), restartCommand(reach),
		drainCommand(reach), undrainCommand(reach), probeCommand(reach), orderCommand(reach),
	}
}

const groupReach = "Reaching machines"

// with calls f() with an agent client for the machine named by the command's first argument.
func with(ctx context.Context, c *command.Call, reach Reach, f func(*fanout.One, Target, *agentclient.Client) error) error {
	if err := fanout.CheckWord(c.Arg(0)); err != nil {
		return err
	}
	m, err := reach.Find(ctx, c, c.Arg(0))
	if err != nil {
		return err
	}
	return opened(ctx, fanout.Alone(c, m), reach, f)
}

// opened connects to the agent of a machine, calls f(), and closes the connection.
func opened(ctx context.Context, o *fanout.One, reach Reach, f func(*fanout.One, Target, *agentclient.Client) error) error {
	t, err := reach.Open(ctx, o.Call, o.Machine)
	if err != nil {
		return err
	}
	defer t.Close()
	client := agentclient.New(t)
	client.Machine = command.Quote(o.Label())
	defer client.Close()
	return f(o, t, client)
}

// deed is the part of a command that runs once per machine. It receives a client for the machine's agent.
type deed func(ctx context.Context, o *fanout.One, t Target, a *agentclient.Client) (fanout.Outcome, error)

// onAgents calls do() for every machine that the command line selects.
func onAgents(ctx context.Context, c *command.Call, reach Reach, spec fanout.Spec, do deed) error {
	sel, err := spec.Parse(c)
	if err != nil {
		return err
	}
	machines, err := sel.Machines(ctx, c, reach.Find)
	if err != nil {
		return err
	}
	return sel.Each(ctx, c, machines, reached(reach, do), nil)
}

// reached returns a function that connects to one machine and then calls do().
func reached(reach Reach, do deed) fanout.Do {
	return func(ctx context.Context, o *fanout.One) (what fanout.Outcome, err error) {
		err = opened(ctx, o, reach, func(o *fanout.One, t Target, a *agentclient.Client) error {
			var err error
			what, err = do(ctx, o, t, a)
			return err
		})
		return what, err
	}
}

// endless checks that all selected machines can run at once under --parallel. Commands that run until
// interrupted need this check, because queued machines would never start.
func endless(c *command.Call, what string, machines []fanout.Machine) error {
	if n := c.Int("parallel"); !c.Bool("dry-run") && len(machines) > n {
		return fault.Usagef("%s runs until it is interrupted, so --parallel must be at least %d", what, len(machines)).
			WithHint("add --parallel %d", len(machines))
	}
	return nil
}

// agentDeed returns a command that acts on each machine's agent and then prints the agent's state.
func agentDeed(reach Reach, cmd command.Command, does string, do func(context.Context, *fanout.One, Target, *agentclient.Client) (*wire.AgentStatus, error)) *command.Command {
	spec := fanout.Spec{Does: does, Linked: true}
	cmd.Group, cmd.Args, cmd.Max = groupReach, "MACHINE|SELECTOR", 1
	cmd.Flags = append(append(command.JSONFlags(true), cmd.Flags...), spec.Flags()...)
	cmd.Run = func(ctx context.Context, c *command.Call) error {
		return onAgents(ctx, c, reach, spec, func(ctx context.Context, o *fanout.One, t Target, a *agentclient.Client) (fanout.Outcome, error) {
			s, err := do(ctx, o, t, a)
			if err != nil {
				return fanout.Outcome{}, err
			}
			return fanout.Outcome{Document: s, Words: stateWords(s)}, nil
		})
	}
	return &cmd
}

func killCommand(reach Reach) *command.Command {
	return &command.Command{Name: "kill", Group: groupReach, Args: "MACHINE SESSION", Summary: "send a signal to a session", Min: 2, Max: 2,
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
			return with(ctx, c, reach, func(_ *fanout.One, _ Target, a *agentclient.Client) error {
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

// connections returns a callback that tells the person when the connection is lost or restored.
func connections(c *command.Call, t Target) func(text string) {
	return func(text string) { c.Notef("fleet: %s: %s", t.Name(), text) }
}

// remoteExit converts the result of a remote command, including its exit code, to a fanout.Outcome.
func remoteExit(err error) (fanout.Outcome, error) {
	var exit *command.Exit
	if errors.As(err, &exit) {
		return fanout.Outcome{Exit: exit.Status, Printed: true}, nil
	}
	return fanout.Outcome{Printed: true}, err
}
