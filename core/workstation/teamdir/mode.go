package teamdir

import (
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
)

// Mode says which features a team supports, which depends on its format and on how its directory is shared. View.Mode
// computes it. Each mode adds to the one before:
//
//	mode       HasChain  IsUpgraded  InDepot  adds
//	NoTeam     no        no          no
//	Unchained  no        no          no       shared links, pins and encryption keys, all read-only
//	Chained    yes       no          no       member lists that machines verify, signed labels, images
//	Git        yes       yes         no       releases, finer limits on keys, and every new feature
//	BuiltIn    yes       yes         yes      the built-in depot distributes the directory instead of git
//
// Only older versions of fleet create Unchained and Chained teams. A new feature need not support them: it calls
// RequireUpgraded instead.
type Mode int

// The modes. Each has the features of the modes before it.
const (
	NoTeam Mode = iota
	Unchained
	Chained
	Git
	BuiltIn
)

// Mode returns the team's mode. v can be nil.
func (v *View) Mode() Mode {
	switch {
	case v == nil:
		return NoTeam
	case v.Chain == nil:
		return Unchained
	case v.Chain.Carrier == "":
		return Chained
	case v.HasDepotCarrier() && v.HasBuiltInDepot():
		return BuiltIn
	}
	return Git // this includes a team that replaced its built-in depot with a bucket
}

// HasDepotCarrier reports whether the member list says that the depot, rather than git, distributes the directory. Unlike
// Mode.InDepot, it is already true while a new team has no depot in its settings yet.
func (v *View) HasDepotCarrier() bool {
	return v.Chain != nil && v.Chain.Carrier == teamlist.CarrierDepot
}

// HasChain reports whether the team's lists form a chain that machines verify. View.Chain is then set.
func (m Mode) HasChain() bool { return m >= Chained }

// IsUpgraded reports whether the team is new or ran fleet team upgrade. Older versions of fleet refuse such a team, so
// it can safely use features that they would misread.
func (m Mode) IsUpgraded() bool { return m >= Git }

// InDepot reports whether the built-in depot distributes the team's directory. If so, Settings.Depot is set.
func (m Mode) InDepot() bool { return m == BuiltIn }

// RequireUpgraded returns an error unless the team is upgraded. "feature" starts the message, as in "FEATURE requires
// an upgraded team".
func (m Mode) RequireUpgraded(feature string) error { return m.require(Git, feature) }

// RequireChain is like RequireUpgraded, but also accepts a team in mode Chained.
func (m Mode) RequireChain(feature string) error { return m.require(Chained, feature) }

// RequireWritable returns an error for a team without a chain, which only fleet team upgrade can change.
func (m Mode) RequireWritable() error {
	if m != Unchained {
		return nil
	}
	return fault.New(fault.Refused, "team_not_upgraded", "the team's directory has an old format, and is read-only until it is upgraded").
		WithSteps(
			remedy.Fix("", "team", "upgrade").AsAdmin(),
			remedy.Fix("the upgrade vouches for every entry, so if a key was stolen, first remove it with --distrust, using version 0.1.0-3559"),
		)
}

func (m Mode) require(least Mode, feature string) error {
	switch {
	case m >= least:
		return nil
	case m == NoTeam:
		return fault.New(fault.NotFound, "no_team", "%s requires a team; you can be its only member", feature).
			WithSteps(
				remedy.Fix("to join a team", "login", "--invite-file", "FILE").WithPlaceholder(),
				remedy.Fix("to start a team", "team", "init", "DIR").WithPlaceholder(),
			)
	}
	return fault.New(fault.Refused, "team_not_upgraded", "%s requires an upgraded team", feature).WithSteps(remedy.Fix("", "team", "upgrade").AsAdmin())
}
