package relay

import (
	"context"

	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/lookup"
)

// route is the way to a machine.
type route string

const (
	overLink  route = "link" // fails for a machine that has no link
	overRelay route = "relay"
)

// routeInputs holds everything that decides the route to one machine.
type routeInputs struct {
	forceRelay            bool // --via-depot
	relayIfUnlinked       bool // --or-depot
	relayFallbackDisabled bool // --or-depot=false

	hasLink  bool
	canRelay bool // there is a depot, and the caller may use it

	inSelection      bool // the machine is part of a selection
	isSmallSelection bool // the selection is small, and its command sets fanout.CommandSpec.RelaysSmallSelection
	interactive      bool // see command.Call.Interactive
}

// chooseRoute uses a machine's link if it has one, and otherwise a relay.
func chooseRoute(s routeInputs) route {
	switch {
	case s.forceRelay:
		return overRelay
	case s.hasLink, s.relayFallbackDisabled:
		return overLink
	case s.relayIfUnlinked, s.canRelay:
		return overRelay
	}

	return overLink
}

// isAttended reports whether someone is typing a command that needs only a few relays. Such a command also relays
// after SSH rejects a team member's login.
func (i routeInputs) isAttended() bool {
	needsFewRelays := !i.inSelection || i.isSmallSelection
	return i.interactive && needsFewRelays
}

// routeInputsFor describes the command and one of its machines.
func (o *opener) routeInputsFor(c *factory.Call, machine lookup.Machine, many bool) routeInputs {
	flags := cmdflags.RelayOptionsOf(c.Call)
	s := routeInputs{
		forceRelay:            flags.ViaDepot,
		relayIfUnlinked:       flags.FallBackToDepot,
		relayFallbackDisabled: flags.FallBackGiven && !flags.FallBackToDepot,
		hasLink:               machine.Link != nil,
		inSelection:           many,
		isSmallSelection:      o.isSmallSelection,
		interactive:           o.interactive || c.Interactive(),
	}
	if s.hasLink { // the remaining facts cost file reads, and cannot change the route
		return s
	}

	chosen, err := c.Factory.RelayDepotLocation()
	s.canRelay = err != nil || chosen != nil // the relay reports the error
	if p, err := c.Factory.Plane(); err == nil && p.Login().HasLimitedKey() {
		s.canRelay = false
	}

	return s
}

// wantsRelay reports whether the command reaches a machine over a relay.
func (o *opener) wantsRelay(ctx context.Context, c *factory.Call, machine lookup.Machine) bool {
	return chooseRoute(o.routeInputsFor(c, machine, fanout.SelectedMachines(ctx) != nil)) == overRelay
}
