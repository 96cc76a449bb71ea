package meet

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/cmdflags"
	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/lookup"
)

// maxFew is the size of the largest selection whose machines fleet meets without --via-depot.
const maxFew = 10

type allowedKey struct{}

// AllowFew returns a context in which a command at a terminal meets the present machines of a small selection that have
// no link. It sets LeftOut for such machines that are away. Machines of unknown presence get no meeting.
func AllowFew(ctx context.Context, c *factory.Call, machines []lookup.Machine) context.Context {
	if !isFewWithUnlinked(machines) || !c.Interactive() || cmdflags.MeetingOptionsOf(c.Call).ViaDepot {
		return ctx
	}
	if _, err := meetingDepot(c); err != nil {
		return ctx
	}
	p, client, err := c.Factory.Connect()
	if err != nil || p.Login().HasLimitedKey() {
		return ctx
	}
	var allowed, awaited []string
	for i, machine := range machines {
		if machine.Link != nil || machine.LeftOut != nil {
			continue
		}
		row, err := client.Machine(ctx, machine.ID)
		if err != nil {
			break
		}
		if row.Presence != wire.Present {
			machines[i].LeftOut = errAway(machine, row.Presence)
			continue
		}
		allowed = append(allowed, machine.ID)
		if p.Meetings().Get(machine.ID) == nil {
			awaited = append(awaited, machine.Label())
		}
	}
	if len(awaited) > 0 {
		c.Notef("fleet: asking %s to meet you at the depot; --reachable skips machines without a link", fanout.Counted(awaited))
	}
	return context.WithValue(ctx, allowedKey{}, allowed)
}

func isFewWithUnlinked(machines []lookup.Machine) bool {
	return len(machines) <= maxFew && slices.ContainsFunc(machines, func(m lookup.Machine) bool { return m.Link == nil })
}

// isAllowed reports whether AllowFew has chosen the machine.
func isAllowed(ctx context.Context, machine lookup.Machine) bool {
	allowed, _ := ctx.Value(allowedKey{}).([]string)
	return slices.Contains(allowed, machine.ID)
}
