package machine

import (
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

const ownLabelsHelp = `fleet.window=sun.0200-0400 sets the machine's maintenance window, in its local time. It applies
to new versions and to runs with --reboot, unless the command sets --window. The label also
accepts the syntax of --window. fleet.freeze=NAME keeps the machine at its current version of a
release, unless a command names the machine explicitly. NAME can be "all". Setting either label
replaces or cancels waiting release orders. Both labels require an upgraded team. They protect
against mistakes, not against a stolen key.`

// changeControlLabels are the labels that say when a machine may change.
var changeControlLabels = []string{releasestate.WindowLabel, releasestate.FreezeLabel}

// checkReservedLabels refuses or names the labels with the prefix "fleet." that would have no effect.
func checkReservedLabels(c *command.Call, plane *localstate.Plane, req wire.LabelRequest) error {
	for _, key := range slices.Sorted(maps.Keys(req.Set)) {
		if slices.Contains(changeControlLabels, key) {
			if err := plane.Team().Mode().RequireUpgraded("the label " + key); err != nil {
				return err
			}
		}
		naming.WarnOfUnknownLabel(key, c.Notef)
	}
	return nil
}

// warnOfOpenOrders lists the orders that the change cannot stop, and those that the plane now holds.
func (l *labelRun) warnOfOpenOrders(ctx context.Context, c *command.Call, machines []lookup.Machine) {
	if ctx.Err() != nil || !l.plane.Team().Mode().HasChain() {
		return
	}

	labelled := map[string]bool{}
	for _, m := range machines {
		labelled[m.ID] = true
	}

	restricts := slices.ContainsFunc(changeControlLabels, func(key string) bool { return l.req.Set[key] != "" })
	skipsSync := l.catchUp.Skip && !l.catchUp.DryRun
	var claimed, held, unaffected []string

	classify := func(o wire.OrderRecord, _ int) error {
		switch isRelease := o.Release != nil; {
		case !labelled[o.Machine], o.IsRelay:
		case o.State != wire.OrderWaiting:
			if isRelease || restricts {
				claimed = append(claimed, phrase.QualifiedOrderID(o))
			}
		case skipsSync && releasestate.IsHeldAsOutdated(o):
			held = append(held, phrase.QualifiedOrderID(o))
		case restricts && (!isRelease || skipsSync):
			unaffected = append(unaffected, phrase.QualifiedOrderID(o))
		}

		return nil
	}

	states := []string{wire.OrderClaimed, wire.OrderRunning}
	if restricts || skipsSync {
		states = slices.Insert(states, 0, wire.OrderWaiting) // in the order in which they advance, so that none is missed
	}

	for _, state := range states {
		if err := batch.NewVerifyingClient(l.plane, l.client).EachOrder(ctx, wire.OrderFilter{State: state}, classify); err != nil {
			c.Notef("fleet: warning: cannot list the open orders: %s", err)
			break
		}
	}

	if len(claimed) > 0 {
		c.Notef("fleet: warning: these orders were already claimed, so the label cannot stop them: %s",
			phrase.JoinNamesTruncated(slices.Compact(slices.Sorted(slices.Values(claimed)))))
	}
	if len(held) > 0 {
		c.Notef("fleet: the plane holds these orders until you run fleet release sync: %s", phrase.JoinNamesTruncated(held))
	}
	if len(unaffected) > 0 {
		c.Notef("fleet: the label does not affect these waiting orders: %s; use fleet order cancel to cancel one", phrase.JoinNamesTruncated(unaffected))
	}
}
