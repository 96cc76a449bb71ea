package agentmaint

import (
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// Order is the order for one machine.
type Order struct {
	orderspec.Work
	BatchKind  string           // see wire.BatchAbout; the default is wire.KindUpkeep
	LocalFiles batch.LocalFiles // in the place of Work.Files
	Stdin      []byte           // the standard input
	SkipReason string           // why the machine needs no order; ignored if Work must replace a waiting order
	// CompleteBeforeSubmit, if set, adds the parts that take time or need a key. It is called only for an order that is submitted.
	CompleteBeforeSubmit func(*Order) error
}

// orderTimeout is the time limit of an order that changes an agent.
const orderTimeout = time.Hour

// AgentdScript is the script of AgentdOrder.
const AgentdScript = `exec "$FLEET_AGENTD" "$@"`

// AgentdOrder returns an order that runs the agentd of the machine.
func AgentdOrder(args ...string) Order {
	return ShellOrder(AgentdScript, args...)
}

// ShellOrder returns an order that runs a script with these arguments.
func ShellOrder(script string, args ...string) Order {
	work := orderspec.Work{InTurn: true, TimeoutS: int64(orderTimeout.Seconds())}
	for _, word := range append([]string{"/bin/sh", "-c", script, wire.UpkeepScriptName}, args...) {
		work.Argv = append(work.Argv, wire.Exact(word))
	}
	return Order{Work: work}
}

// SupportsMaintenanceOrders reports whether the agent can run a repair, and change itself in an order.
func SupportsMaintenanceOrders(agent wire.MachineAgent) bool {
	return slices.Contains(agent.FeatureAnswers, wire.FeatureBatches)
}

func RequireMaintenanceOrders(agent wire.MachineAgent) error {
	if SupportsMaintenanceOrders(agent) {
		return nil
	}
	return fault.New(fault.Refused, tooold.CodeAgent, "the machine is not reachable over SSH, and its agent is too old to do this through an order").
		WithHint("create a bundle with fleet artifact bundle, then run it on the machine; the upgrade guide shows how to download and run it with an order")
}
