package teamdir

import (
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
)

// Mode says what kind of team a computer has. View.Mode decides it, and all other code asks the result.
//
//	mode       HasChain  IsUpgraded  InDepot  adds
//	NoTeam     no        no          no
//	Unchained  no        no          no       shared links, pins and addresses
//	Chained    yes       no          no       lists that machines verify, signed labels, releases, images
//	Git        yes       yes         no       rings, narrower limits, and every new feature
//	BuiltIn    yes       yes         yes      the built-in depot carries the directory
//
// Only released programs start Unchained and Chained teams. A new feature calls RequireUpgraded once, and has no
// variant for these modes.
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
	case v.WantsDepot() && v.HasBuiltInDepot():
		return BuiltIn
	}
	return Git // also after the team has replaced its built-in depot with a bucket
}

// WantsDepot reports whether the list names the depot as its carrier. A new team does so before its settings name a depot.
func (v *View) WantsDepot() bool { return v.Chain != nil && v.Chain.Carrier == teamlist.CarrierDepot }

// HasChain reports whether the team's lists form a chain that machines verify. View.Chain is then set.
func (m Mode) HasChain() bool { return m >= Chained }

// IsUpgraded reports whether older command lines refuse the team, so that it can use what they would misread.
func (m Mode) IsUpgraded() bool { return m >= Git }

// InDepot reports whether the built-in depot carries the directory. Settings.Depot is then set.
func (m Mode) InDepot() bool { return m == BuiltIn }

// RequireUpgraded returns an error unless the team is upgraded. "feature" is the subject of "needs a team".
func (m Mode) RequireUpgraded(feature string) error { return m.require(Git, feature) }

// RequireChain is like RequireUpgraded, for the features that Chained teams already have.
func (m Mode) RequireChain(feature string) error { return m.require(Chained, feature) }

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
