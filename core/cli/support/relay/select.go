package relay

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/lookup"
)

const (
	// maxUnpromptedRelays is how many relays a command opens without asking.
	maxUnpromptedRelays = 10
	// presenceTimeout limits how long the linked machines of a selection wait for the plane's report about the others.
	presenceTimeout = 5 * time.Second
)

// findMany implements reach.Reach.FindMany. It offers to log in if the links are not enough.
func (o *opener) findMany(ctx context.Context, c *factory.Call, selection *fanout.Selection) ([]lookup.Machine, error) {
	o.defersConnecting = selection.PrintsList() || selection.DryRun
	machines, err := selection.ResolveMachines(ctx, c, o.findWithLogin)
	needsPlane := err != nil || slices.ContainsFunc(machines, func(m lookup.Machine) bool { return m.Link == nil })
	needsLoginNow := selection.LoginExpired && needsPlane
	if needsLoginNow && canOfferLogin(c) && confirmLogin(ctx, c.Call) {
		if err = c.Factory.RenewLogin(); err == nil {
			machines, err = selection.ResolveMachines(ctx, c, o.findWithLogin)
		}
	}
	if err != nil || cmdflags.RelayOptionsOf(c.Call).ViaDepot {
		return machines, err
	}

	o.interactive = c.Interactive()
	o.isSmallSelection = selection.Spec.RelaysSmallSelection && len(machines) <= maxUnpromptedRelays
	var unlinked []*lookup.Machine
	for i, machine := range machines {
		if machine.Link == nil && machine.SkipErr == nil {
			unlinked = append(unlinked, &machines[i])
		}
	}

	if len(unlinked) == 0 || chooseRoute(o.routeInputsFor(c, *unlinked[0], selection.PrintsList())) != overRelay {
		return machines, nil
	}

	if !selection.PrintsList() {
		unlinked[0].UsesRelay = true
		return machines, nil
	}

	return machines, planRelays(ctx, c, unlinked, selection.DryRun)
}

// planRelays sets either UsesRelay or SkipErr for each machine. It asks the user before the command opens many relays.
func planRelays(ctx context.Context, c *factory.Call, machines []*lookup.Machine, dryRun bool) error {
	p, err := c.Factory.Plane()
	if err != nil {
		return err
	}

	if _, err := relayDepot(c); err != nil {
		for _, machine := range machines {
			machine.SkipErr = err
		}
		return nil
	}

	presence, planeErr := readPresence(ctx, c, machines)
	var awaited []*lookup.Machine
	for _, machine := range machines {
		isStored := p.Relays().Get(machine.ID) != nil
		machine.SkipErr = whyNoRelay(*machine, presence[machine.ID], isStored, planeErr)
		machine.UsesRelay = machine.SkipErr == nil
		if machine.UsesRelay && !isStored {
			awaited = append(awaited, machine)
		}
	}

	if len(awaited) == 0 || dryRun {
		return nil
	}

	return confirmRelays(ctx, c, awaited)
}

// whyNoRelay returns an error if waiting for a machine is pointless. presence is "" if the plane did not report it.
func whyNoRelay(machine lookup.Machine, presence string, isStored bool, planeErr error) error {
	switch {
	case presence != "" && presence != wire.Present:
		return errMachineAbsent(machine, presence)
	case isStored: // it works without the plane
		return nil
	case needsLogin(planeErr), reach.IsAgentUnreachable(planeErr):
		return errCannotRequestRelay(machine, planeErr)
	}
	return nil // a token may be unable to read machines; the order then shows whether the machine is absent
}

// readPresence returns the presence of the machines by ID. After an error, some are missing.
func readPresence(ctx context.Context, c *factory.Call, machines []*lookup.Machine) (map[string]string, error) {
	_, client, err := c.Factory.ConnectPlaneWithoutPrompt()
	if err != nil {
		return nil, err
	}

	timeoutCtx, cancel := context.WithTimeout(ctx, presenceTimeout)
	defer cancel()

	presence := map[string]string{}
	if len(machines) > maxUnpromptedRelays {
		_, err = client.EachMachine(timeoutCtx, wire.MachineFilter{}, func(row wire.Machine, _ int) error {
			presence[row.ID] = presenceOrStopped(row)
			return nil
		})
	} else {
		for _, machine := range machines {
			var row wire.Machine
			if row, err = client.Machine(timeoutCtx, machine.ID); err != nil {
				break
			}
			presence[machine.ID] = presenceOrStopped(row)
		}
	}

	if timeoutCtx.Err() != nil { // a slow plane may still accept orders
		return presence, nil
	}

	return presence, err
}

// presenceOrStopped returns wire.LifecycleStopped for an agent that announced its stop, although it counts as present for a while.
func presenceOrStopped(row wire.Machine) string {
	if row.Lifecycle.State == wire.LifecycleStopped {
		return wire.LifecycleStopped
	}
	return row.Presence
}

// confirmRelays announces the new relays, or first asks a user if there are many. It returns an error if the user declines.
func confirmRelays(ctx context.Context, c *factory.Call, awaited []*lookup.Machine) error {
	var labels []string
	for _, machine := range awaited {
		labels = append(labels, machine.DisplayName())
	}

	isScript := c.Strict || c.WantsJSON() || !c.Factory.ActsAsUser() // a script can run in a terminal too
	switch {
	case !c.Interactive():
		return nil
	case isScript, len(awaited) <= maxUnpromptedRelays, cmdflags.RelayOptionsOf(c.Call).FallBackToDepot:
		c.Notef("fleet: asking %s to connect through the depot; --reachable skips machines without a link", fanout.FoldedNamesWithCount(labels))
		return nil
	}

	c.Notef("fleet: no link to %s; --reachable skips machines without a link", fanout.FoldedNamesWithCount(labels))
	c.Notef("for many machines, an order is cheaper: %s", fanout.FleetRunHint(c.Call, labels))
	return c.ConfirmIfInteractive(ctx, false, fmt.Sprintf("Open %d relayed connections through the depot? [y/N] ", len(awaited)))
}
