package reach

import (
	"context"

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

// WithAgent calls f() with an agent client for the machine named by the command's first argument.
func WithAgent(ctx context.Context, c *command.Call, via Reach, f func(*fanout.One, Target, *agentclient.Client) error) error {
	if err := fanout.CheckWord(c.Arg(0)); err != nil {
		return err
	}
	m, err := via.Find(ctx, c, c.Arg(0))
	if err != nil {
		return err
	}
	return WithAgentOf(ctx, fanout.Alone(c, m), via, f)
}

// WithAgentOf connects to the agent of a machine, calls f(), and closes the connection.
func WithAgentOf(ctx context.Context, o *fanout.One, via Reach, f func(*fanout.One, Target, *agentclient.Client) error) error {
	t, err := via.Open(ctx, o.Call, o.Machine)
	if err != nil {
		return err
	}
	defer t.Close()
	client := agentclient.New(t)
	client.Machine = command.Quote(o.Label())
	defer client.Close()
	return f(o, t, client)
}

// agentWork is the part of a command that runs once per machine. It receives a client for the machine's agent.
type agentWork func(ctx context.Context, o *fanout.One, t Target, a *agentclient.Client) (fanout.Outcome, error)

// OnAgents calls do() for every machine that the command line selects.
func OnAgents(ctx context.Context, c *command.Call, via Reach, spec fanout.Spec, do agentWork) error {
	sel, err := spec.Parse(c)
	if err != nil {
		return err
	}
	machines, err := sel.Machines(ctx, c, via.Find)
	if err != nil {
		return err
	}
	return sel.Each(ctx, c, machines, PerAgent(via, do), nil)
}

// PerAgent returns a function that connects to one machine and then calls do().
func PerAgent(via Reach, do agentWork) fanout.Do {
	return func(ctx context.Context, o *fanout.One) (what fanout.Outcome, err error) {
		err = WithAgentOf(ctx, o, via, func(o *fanout.One, t Target, a *agentclient.Client) error {
			var err error
			what, err = do(ctx, o, t, a)
			return err
		})
		return what, err
	}
}

// CheckAllAtOnce checks that all selected machines can run at once under --parallel. Commands that run until
// interrupted need this check, because queued machines would never start.
func CheckAllAtOnce(c *command.Call, what string, machines []fanout.Machine) error {
	if n := c.Int("parallel"); !c.Bool("dry-run") && len(machines) > n {
		return fault.Usagef("%s runs until it is interrupted, so --parallel must be at least %d", what, len(machines)).
			WithHint("add --parallel %d", len(machines))
	}
	return nil
}

// ConnectionNotes returns a callback that tells the person when the connection is lost or restored.
func ConnectionNotes(c *command.Call, t Target) func(text string) {
	return func(text string) { c.Notef("fleet: %s: %s", t.Name(), text) }
}

// Unreachable reports whether the error means that no agent answered. Either the agent is down, or
// a person has stopped it.
func Unreachable(err error) bool {
	f := fault.Of(err)
	return f != nil && (f.Exit == fault.Unreachable || f.Code == "stopped")
}
