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
	hasDepot bool

	inSelection      bool // the machine is part of a selection
	isSmallSelection bool // the selection is small, and its command sets fanout.CommandSpec.RelaysSmallSelection

	scripted    bool // a job, a token, a limited key, --strict or --no-input
	hasTerminal bool // the process has a controlling terminal
	interactive bool // see command.Call.Interactive
}

// chooseRoute uses a machine's link if it has one, and otherwise a relay. Scripts get a relay only if they ask for it.
func chooseRoute(s routeInputs) route {
	switch {
	case s.forceRelay:
		return overRelay
	case s.hasLink, s.relayFallbackDisabled:
		return overLink
	case s.relayIfUnlinked:
		return overRelay
	case !s.hasDepot:
		return overLink
	case s.isAttended():
		return overRelay
	case s.scripted:
		return overLink
	case s.inSelection && s.interactive: // fleet can ask before it opens many relays
		return overRelay
	case !s.inSelection && s.hasTerminal:
		return overRelay
	}

	return overLink
}

// isAttended reports whether someone is typing a command that needs only a few relays. Such a command relays even with a
// token or --strict, and after SSH rejects a team member's login.
func (s routeInputs) isAttended() bool {
	return s.interactive && (!s.inSelection || s.isSmallSelection)
}

// routeInputsFor describes the command and one of its machines.
func (m *opener) routeInputsFor(c *factory.Call, machine lookup.Machine, many bool) routeInputs {
	flags := cmdflags.RelayOptionsOf(c.Call)
	s := routeInputs{
		forceRelay:            flags.ViaDepot,
		relayIfUnlinked:       flags.FallBackToDepot,
		relayFallbackDisabled: flags.FallBackGiven && !flags.FallBackToDepot,
		hasLink:               machine.Link != nil,
		inSelection:           many,
		isSmallSelection:      m.isSmallSelection,
		interactive:           m.interactive || c.Interactive(),
	}
	if s.hasLink { // the remaining facts cost file reads, and cannot change the route
		return s
	}

	s.hasTerminal = c.HasControllingTerminal()
	if s.interactive || s.hasTerminal {
		chosen, err := c.Factory.RelayDepotLocation()
		s.hasDepot = err != nil || chosen != nil // the relay reports the error
		s.scripted = c.Strict || c.PromptsDisabled() || !c.Factory.ActsAsUser()
	}

	return s
}

// wantsRelay reports whether the command reaches a machine over a relay.
func (m *opener) wantsRelay(ctx context.Context, c *factory.Call, machine lookup.Machine) bool {
	return chooseRoute(m.routeInputsFor(c, machine, fanout.SelectedMachines(ctx) != nil)) == overRelay
}
