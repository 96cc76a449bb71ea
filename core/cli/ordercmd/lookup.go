package ordercmd

import (
	"context"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

// lookUp connects to the plane, and returns the order that an ORDER argument names. The caller must close the client.
func lookUp(ctx context.Context, c *command.Call, word string) (*planeclient.Client, wire.OrderRecord, error) {
	p, client, err := operator.Connect(c)
	if err != nil {
		return nil, wire.OrderRecord{}, err
	}
	o, err := findOrder(ctx, p, client, word)
	if err != nil {
		client.Close()
		return nil, o, err
	}
	o.Argv = p.Submitted(o.Machine, o.ID)
	return client, o, nil
}

const IDForm = "it must have 1 to 64 characters of A-Z a-z 0-9 . _ - and begin with a letter or digit"

// findOrder looks up an order that is given as ID or MACHINE/ID.
func findOrder(ctx context.Context, p *operator.Plane, client *planeclient.Client, word string) (wire.OrderRecord, error) {
	var none wire.OrderRecord
	machine, id, named := strings.Cut(word, "/")
	if !named {
		id = machine
	}
	if !wire.IsOrderID(id) {
		return none, fault.Usagef("%q is not the ID of an order: %s", id, IDForm)
	}
	if named {
		machine, err := orderMachine(ctx, p, client, machine)
		if err != nil {
			return none, err
		}
		return client.Order(ctx, machine, id)
	}
	all, err := client.Orders(ctx, wire.OrderFilter{ID: id})
	switch {
	case err != nil:
		return none, err
	case len(all) == 0:
		return none, fault.New(fault.NotFound, wire.CodeNotFound, "no order %q", id).WithHint("fleet order ls lists the orders")
	case len(all) > 1:
		names := make([]string, len(all))
		for i, o := range all {
			names[i] = orderName(o)
		}
		return none, fault.New(fault.Usage, "ambiguous", "%d machines have an order %q: %s", len(all), id, strings.Join(names, ", ")).
			WithHint("name the machine too, for example %s", names[0])
	}
	return all[0], nil
}

// orderMachine resolves a MACHINE argument to an ID. If the argument is already an ID, it skips the lookup,
// which would fail for a deleted machine.
func orderMachine(ctx context.Context, p *operator.Plane, client *planeclient.Client, word string) (string, error) {
	if wire.IsMachineID(word) {
		return word, nil
	}
	m, err := MachineForOrders(ctx, p, client, word)
	return m.ID, err
}

// MachineForOrders resolves a MACHINE argument at the plane. A token that has only the scope "order" cannot look up
// machines. With such a token, the argument must be an exact name or ID that this computer knows.
func MachineForOrders(ctx context.Context, p *operator.Plane, client *planeclient.Client, word string) (fanout.Machine, error) {
	l, addressed, local := p.FindAddressed(word)
	// If this computer knows the name, require an exact match, so that the plane cannot treat the name as a prefix of
	// another machine's name (R37).
	m, err := fanout.AtPlane(ctx, client, word, addressed || local != nil)
	if err == nil || fault.Of(err).Code != wire.CodeForbidden {
		return fanout.Machine{ID: m.ID, Name: m.Name}, err
	}
	if !addressed && local == nil {
		var links []operator.Link
		if links, local = p.Links(); local == nil {
			l, addressed, local = operator.FindLink(links, word, true)
		}
	}
	if !addressed && local == nil {
		local = fault.Of(err).WithHint("a token needs --scope read to look up machines; without that scope, use the exact name of a machine that is linked or was recorded with fleet host audience")
	}
	return fanout.Machine{ID: l.Machine, Name: l.Name}, local
}
