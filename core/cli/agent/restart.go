package agent

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
)

type restartOptions struct {
	orderFallback agentmaint.Options
	via           reach.Reach
}

var restartSpec = fanout.CommandSpec{DryRunVerb: "restart", NeedsMatch: true, NeedsSSHLink: true}

func restartCommand(via reach.Reach) *command.Command {
	opts := &restartOptions{via: via, orderFallback: agentmaint.Options{FindMachine: via.Find, SkipsUnjoined: true}}
	return &command.Command{
		Name:      "restart",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "restart the agent of a machine",
		Help: "Running sessions continue. If the agent is not running, fleet starts it, unless a user stopped it. In that case, use fleet start.\n\n" +
			agentmaint.OrOrderHelp,
		MaxArgs: -1,
		Flags:   slices.Concat(command.JSONFlags(true), restartSpec.Flags(), opts.orderFallback.Flags()),
		Run:     factory.AdaptRun(opts.run),
	}
}

func (opts *restartOptions) run(ctx context.Context, c *factory.Call) error {
	sel, err := opts.orderFallback.ParseSelection(c.Call, restartSpec)
	if err != nil {
		return err
	}
	return opts.orderFallback.RunChange(ctx, c, sel, restartChange{opts.via})
}

// restartChange implements agentmaint.Change.
type restartChange struct{ via reach.Reach }

func (r restartChange) OverSSH(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
	return changeStateOf(ctx, one, r.via, restartAgent)
}

// AsOrder returns the restart as a repair, which runs alongside other orders. Users often restart an agent because an
// order hangs, and an ordinary order would wait behind that one.
func (restartChange) AsOrder(agent wire.MachineAgent) (agentmaint.Order, error) {
	order := agentmaint.AgentdOrder("restart")
	order.InTurn = false
	order.IsRepair = true
	return order, agentmaint.RequireMaintenanceOrders(agent)
}

func restartAgent(ctx context.Context, agent *reach.Agent) (*wire.AgentStatus, error) {
	before, err := agent.Restart(ctx)
	if f := fault.Of(err); reach.IsAgentUnreachable(err) && f.Code != "stopped" { // the agent is not responding, and no user stopped it
		return agent.Target.StartOrStopAgent(ctx, "restart")
	}
	if err != nil {
		return nil, err
	}
	return awaitRestart(ctx, agent.Client, before)
}

// restartTimeout is how long fleet waits for a restarted agent.
const restartTimeout = 30 * time.Second

// awaitRestart waits until the new agent process answers.
func awaitRestart(ctx context.Context, a *agentclient.Client, before *wire.AgentStatus) (*wire.AgentStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, restartTimeout)
	defer cancel()

	for {
		s, err := a.Status(ctx)
		if err == nil && s.RestartedSince(before) {
			return s, nil
		}
		if agentclient.IsLoginRefused(err) {
			return nil, err
		}

		select {
		case <-ctx.Done():
			return nil, fault.New(fault.NotYet, "not_restarted", "the agent is not responding after the restart")
		case <-time.After(100 * time.Millisecond):
		}
	}
}
