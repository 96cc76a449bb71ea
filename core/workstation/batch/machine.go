package batch

import (
	"context"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

// OrderMachine resolves a MACHINE argument to an ID. If the argument is already an ID, it skips the lookup,
// which would fail for a deleted machine.
func OrderMachine(ctx context.Context, p *operator.Plane, client *planeclient.Client, word string) (string, error) {
	if wire.IsMachineID(word) {
		return word, nil
	}
	m, err := machineForOrders(ctx, p, client, word)
	return m.ID, err
}

// machineForOrders resolves a MACHINE argument at the plane. A token that has only the scope "order" cannot look up
// machines. With such a token, the argument must be an exact name or ID that this computer knows.
func machineForOrders(ctx context.Context, p *operator.Plane, client *planeclient.Client, word string) (fanout.Machine, error) {
	l, addressed, local := p.FindAddressed(word)
	// If this computer knows the name, require an exact match, so that the plane cannot treat the name as a prefix of
	// another machine's name (R37).
	m, err := fanout.AtPlane(ctx, client, word, addressed || local != nil)
	if err == nil {
		return fanout.Machine{ID: m.ID, Name: m.Name}, fanout.CheckPlaneName(ctx, p, client, word, m)
	}
	if fault.Of(err).Code != wire.CodeForbidden {
		return fanout.Machine{ID: m.ID, Name: m.Name}, err
	}
	if !addressed && local == nil {
		l, addressed, local = p.FindLink(word, true)
	}
	if !addressed && local == nil {
		local = fault.Of(err).WithHint("a token needs --scope read to look up machines; without that scope, use the exact name of a machine that is linked or was recorded with fleet host audience")
	}
	return fanout.Machine{ID: l.Machine, Name: l.Name}, local
}
