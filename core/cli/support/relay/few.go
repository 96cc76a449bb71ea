package relay

import (
	"context"
	"slices"

	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/lookup"
)

// maxFew is the size of the largest selection whose machines fleet meets without --via-depot.
const maxFew = 10

type allowedKey struct{}

// SelectFew returns the selected machines, and a context in which a command at a terminal reaches a few machines as it reaches
// one. It offers to log in if the links are not enough.
func SelectFew(ctx context.Context, c *factory.Call, selection *fanout.Selection, find fanout.Find) (context.Context, []lookup.Machine, error) {
	machines, err := selection.Machines(ctx, c, find)
	needsPlane := err != nil || slices.ContainsFunc(machines, func(m lookup.Machine) bool { return m.Link == nil })
	if selection.LoginExpired && needsPlane && canOfferLogin(c) && confirmLogin(ctx, c.Call) {
		if err = c.Factory.RenewLogin(); err == nil {
			machines, err = selection.Machines(ctx, c, find)
		}
	}
	if err == nil && selection.Many() && !selection.DryRun {
		ctx = allowFew(ctx, c, machines)
	}
	return ctx, machines, err
}

// allowFew returns a context in which a command at a terminal meets the present machines of a small selection that have
// no link. It sets LeftOut for such machines that are away. Machines of unknown presence get no new relay.
func allowFew(ctx context.Context, c *factory.Call, machines []lookup.Machine) context.Context {
	if len(machines) > maxFew || !c.Interactive() || cmdflags.RelayOptionsOf(c.Call).ViaDepot {
		return ctx
	}
	if _, err := relayDepot(c); err != nil {
		return ctx
	}
	p, err := c.Factory.Plane()
	if err != nil || p.Login().HasLimitedKey() {
		return ctx
	}
	_, client, planeErr := c.Factory.Connect()
	var allowed, awaited []string
	for i, machine := range machines {
		if machine.Link != nil || machine.LeftOut != nil {
			continue
		}
		var row wire.Machine
		if planeErr == nil {
			row, planeErr = client.Machine(ctx, machine.ID)
		}
		if planeErr != nil {
			if p.Relays().Get(machine.ID) != nil {
				allowed = append(allowed, machine.ID)
			}
			continue
		}
		if row.Presence != wire.Present {
			machines[i].LeftOut = errAway(machine, row.Presence)
			continue
		}
		allowed = append(allowed, machine.ID)
		if p.Relays().Get(machine.ID) == nil {
			awaited = append(awaited, machine.Label())
		}
	}
	if len(awaited) > 0 {
		c.Notef("fleet: asking %s to connect through the depot; --reachable skips machines without a link", fanout.Counted(awaited))
	}
	return context.WithValue(ctx, allowedKey{}, allowed)
}

// isFew reports whether the command is for a small selection, and may use relays.
func isFew(ctx context.Context) bool { return ctx.Value(allowedKey{}) != nil }

// isAllowed reports whether allowFew has chosen the machine.
func isAllowed(ctx context.Context, machine lookup.Machine) bool {
	allowed, _ := ctx.Value(allowedKey{}).([]string)
	return slices.Contains(allowed, machine.ID)
}
