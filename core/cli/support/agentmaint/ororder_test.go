package agentmaint

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestDryRunPromisesNoOrderToAnOldAgent(t *testing.T) {
	r := orderFallbackRun{change: needsBatches{}, sel: fanout.CommandSpec{DryRunVerb: "restart"}.NewListSelection(), machineByID: map[string]wire.Machine{"old": {}}}
	outcome, err := r.previewOne(t.Context(), &fanout.MachineCall{ID: "old", Link: &localstate.Link{}})
	if want := "would restart, only if SSH works"; err != nil || outcome.Description != want {
		t.Errorf("with a link: got %q and %v, want %q", outcome.Description, err, want)
	}
	if _, err := r.previewOne(t.Context(), &fanout.MachineCall{ID: "old"}); err == nil {
		t.Error("without a link: want an error")
	}
}

func TestMachineThatHasNotJoinedIsNotCalledTooOld(t *testing.T) {
	r := orderFallbackRun{change: needsBatches{}, machineByID: map[string]wire.Machine{"new": {Presence: wire.Never}}}
	if _, err := r.orderFor("new"); err == nil || !strings.Contains(err.Error(), "never checked in") {
		t.Errorf("got %v, want an error that says that the machine has never checked in", err)
	}
}

// needsBatches is a change for which the first agents cannot run an order.
type needsBatches struct{ Change }

func (needsBatches) AsOrder(agent wire.MachineAgent) (Order, error) {
	return AgentdOrder("restart"), RequireMaintenanceOrders(agent)
}
