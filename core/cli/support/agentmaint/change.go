package agentmaint

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
)

// Change is a maintenance operation on an agent, such as an update, that can run either over SSH or as an order.
//
// If OverSSH returns fault.Unreachable, the machine may get the order instead. So if the connection drops after the
// change may have begun, and repeating it would do harm, OverSSH must return a different error.
type Change interface {
	// OverSSH changes a machine that has a link.
	OverSSH(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error)
	// AsOrder returns the order for a machine with this agent.
	AsOrder(agent wire.MachineAgent) (Order, error)
}

// PlannedChange is a Change that differs from machine to machine, and that a user may have to confirm.
type PlannedChange interface {
	Change
	// Plan gets the agents as the plane knows them, by machine ID. It is called before all other methods.
	Plan(ctx context.Context, agents map[string]wire.MachineAgent) error
	// Preview says what a dry run would do, in words and for JSON.
	Preview(m lookup.Machine) (string, []wire.FieldChange)
	// Confirm is called before the first machine is changed.
	Confirm(ctx context.Context, machines []lookup.Machine) error
}

// Starter is a Change that has work to do before it contacts any machine. It is used only if Options.FallsBackToOrder is set.
type Starter interface {
	// BeforeMachines is called after PlannedChange.Confirm, even if no machine is selected.
	BeforeMachines(ctx context.Context) error
}

// Preparer is a Change that needs to adjust its orders beyond what AsOrder can derive from the agent.
type Preparer interface {
	// PrepareOrders takes the jobs built from AsOrder, and returns the jobs to submit instead. It may submit other
	// orders first.
	PrepareOrders(ctx context.Context, client *batchcmd.Client, jobs []batch.Job) []batch.Job
}

// Superseder is a Change that cancels earlier orders, once the plane has accepted its own.
type Superseder interface {
	CancelEarlierOrders(ctx context.Context, ordered []batch.Target)
}

// Finisher is a Change that has more to do after fleet has followed its orders.
type Finisher interface {
	FinishAfterOrders(ctx context.Context, client *batch.Client, ordered []batch.Target) error
}

// ParseSelection checks the flags, and returns the machines that the command line selects.
func (o *Options) ParseSelection(c *command.Call, spec fanout.CommandSpec) (*fanout.Selection, error) {
	if err := o.Check(c); err != nil {
		return nil, err
	}
	return spec.ParseSelection(c)
}

// RunChange makes a change on the selected machines, and prints the results.
func (o *Options) RunChange(ctx context.Context, c *factory.Call, sel *fanout.Selection, change Change) error {
	sel.CanaryFlag = o.canary
	r := &orderFallbackRun{opts: o, call: c, sel: sel, change: change, ordersOnlyUnlinked: !o.FallsBackToOrder}
	defer r.close()
	if err := o.orderExpiry.ParseInto(&r.orderExpiry, time.Now()); err != nil {
		return err
	}
	if o.FallsBackToOrder {
		return r.resolveAndRun(ctx)
	}

	find := fanout.ResolveMachine
	switch {
	case o.FindMachine != nil:
		find = o.FindMachine
	case sel.Spec.Destructive:
		find = fanout.ResolveMachineExactly
	}

	machines, err := sel.ResolveMachines(ctx, c, find)
	if err != nil {
		return err
	}

	if o.ordersUnlinkedByDefault(c.Call) && slices.ContainsFunc(machines, func(m lookup.Machine) bool { return m.Link == nil }) {
		if err := confirmDestructiveOrders(ctx, c.Call, sel, machines); err != nil {
			return err
		}
		err := r.prepare(ctx, machines)
		if err == nil {
			r.skipRenamed(ctx, machines)
			return r.run(ctx, machines)
		}
		if ctx.Err() != nil || !slices.ContainsFunc(machines, func(m lookup.Machine) bool { return m.Link != nil }) {
			return err
		}
		c.Notef("fleet: cannot queue orders for the machines without a link: %s", fault.Of(err).Msg) // the others need no plane
	}

	planned, isPlanned := change.(PlannedChange)
	if !isPlanned {
		return sel.RunEach(ctx, c, machines, RequireLink(change.OverSSH), nil)
	}

	planErr := planWithReportedAgents(ctx, c, planned, machines) // a real run goes on without a plan, and reports its own errors
	if !sel.DryRun {
		if err := planned.Confirm(ctx, machines); err != nil {
			return err
		}
		return sel.RunEach(ctx, c, machines, RequireLink(change.OverSSH), nil)
	}

	if planErr != nil {
		c.Notef("cannot determine the versions: %s", fault.Of(planErr).Msg)
	}

	preview := func(_ context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
		description, changes := planned.Preview(one.Machine)
		outcome := fanout.TextOutcome(one, description)
		outcome.Changes = changes
		return outcome, nil
	}

	sel.Spec.HandlesDryRun = true
	return sel.RunEach(ctx, c, machines, RequireLink(preview), nil)
}

// RequireLink returns work that fails on a machine without a link, and otherwise calls do().
func RequireLink(do fanout.MachineFunc) fanout.MachineFunc {
	return func(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
		if one.Link == nil {
			return fanout.Outcome{}, fanout.NoSSHDestinationError(one.Call, one.Machine)
		}
		return do(ctx, one)
	}
}

// planWithReportedAgents asks the plane for the agents of the machines, and passes them to the change.
func planWithReportedAgents(ctx context.Context, c *factory.Call, change PlannedChange, machines []lookup.Machine) error {
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}
	rows, err := client.ResolveMachines(ctx, lookup.IDs(machines))
	if err != nil {
		return err
	}
	return change.Plan(ctx, agentsOf(rows))
}

func agentsOf(rows map[string]wire.Machine) map[string]wire.MachineAgent {
	agents := make(map[string]wire.MachineAgent, len(rows))
	for id, m := range rows {
		agents[id] = m.Agent
	}
	return agents
}

// confirmDestructiveOrders asks before a command removes agents with orders that the user did not ask for. fleet cannot undo that
// without SSH.
func confirmDestructiveOrders(ctx context.Context, c *command.Call, sel *fanout.Selection, machines []lookup.Machine) error {
	if !sel.Spec.Destructive || sel.DryRun || sel.HasYesFlag {
		return nil
	}

	var unlinked []string
	for _, m := range machines {
		if m.Link == nil {
			unlinked = append(unlinked, m.DisplayName())
		}
	}

	names := fanout.FoldedNamesWithCount(unlinked)
	if c.WantsJSON() {
		return fault.New(fault.Refused, "not_confirmed", "cannot prompt to confirm an order for %s; nothing was changed", names).
			WithHint("%s", c.RerunCommand(command.WithFlag("or-order")))
	}

	c.Notef("fleet has no SSH link to %s. Installing the agent again may need a visit to the machine.", names)
	return c.ConfirmIfInteractive(ctx, false, "Uninstall by order (yes/no)? ")
}
