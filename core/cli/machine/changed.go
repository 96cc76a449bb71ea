package machine

import (
	"context"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

// changedMachineDoc is a machine after a command that converges on a state.
type changedMachineDoc struct {
	wire.Machine
	// Changed is set by label, rename and transfer. It is false if the machine already had these labels, name or owner.
	Changed bool `json:"changed"`
}

func newChangedMachineDoc(m wire.Machine, changed bool) changedMachineDoc {
	m.Schema = wire.SchemaMachine
	return changedMachineDoc{m, changed}
}

// recordsBeforeChange returns the machines' records by ID, to compute "changed". Only JSON has that field, so it
// returns nil for text output.
func recordsBeforeChange(ctx context.Context, c *command.Call, client *planeclient.Client,
	machines []lookup.Machine) (map[string]wire.Machine, error) {
	if !c.WantsJSON() {
		return nil, nil
	}
	return client.ResolveMachines(ctx, lookup.IDs(machines))
}
