package lookup

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
)

// FindLinkedOrRelayed resolves a full name or ID to a machine that has a link or a stored relay (R56). It contacts no server. If
// there is no such machine, the result has no ID.
//
// Links are renamed whenever the team's directory changes. A link's former name, or the name that a relay was opened
// under, counts only until another machine takes it.
func FindLinkedOrRelayed(p *localstate.Plane, word string) (Machine, error) {
	l, found, err := p.Links().Find(word, true)
	if err != nil {
		return Machine{}, err
	}
	if found {
		return FromLink(l), nil
	}

	if l, found := p.Links().FindByFormerName(word); found && p.Membership().SyncsThroughDepot() && !isNameTaken(p, word) {
		return FromLink(l), nil
	}

	var current, former []Machine
	for _, relay := range p.Relays().All() {
		name, err := p.MachineKeys().MachineName(relay.Machine)
		if err != nil {
			return Machine{}, err
		}

		switch word {
		case relay.Machine, name:
			current = append(current, Machine{ID: relay.Machine, Name: cmp.Or(name, relay.Pass.MachineName)})
		case relay.Pass.MachineName:
			former = append(former, Machine{ID: relay.Machine, Name: word})
		}
	}

	switch {
	case len(current) == 1:
		return current[0], nil
	case len(current) == 0 && len(former) == 1 && !isNameTaken(p, word):
		return former[0], nil
	}

	return Machine{}, nil
}

func isNameTaken(p *localstate.Plane, name string) bool {
	_, found, err := p.MachineKeys().FindKnownMachine(name)
	return found || err != nil
}

// FromLink returns the machine that a link leads to.
func FromLink(l localstate.Link) Machine {
	return Machine{ID: l.MachineID, Name: l.MachineName, Link: &l}
}

// CheckNameAgainstTeam returns an error if the plane resolved "word" to the machine atPlane, but the team's directory gives
// that name to another. It does nothing for a team that uses git, whose directory may simply be out of date.
func CheckNameAgainstTeam(p *localstate.Plane, word, atPlane string) error {
	if !p.Membership().SyncsThroughDepot() {
		return nil
	}

	holders, err := p.TeamEntries().IDsWithName(word)
	if err != nil || len(holders) == 0 || slices.Contains(holders, atPlane) {
		return err
	}

	return nameDisputeError(p, word, localstate.NameDispute{LinkedMachineID: holders[0], MachineIDAtPlane: atPlane})
}

// replacedMachineNames returns the current names of the machines that were replaced by the one with this name. It is meant for
// hints, so it ignores unreadable state.
func replacedMachineNames(p *localstate.Plane, name string) (names []string) {
	entries, _ := p.TeamEntries().All()
	for _, e := range entries {
		if name != "" && e.Labels[naming.ReplacedByLabel] == name {
			names = append(names, cmp.Or(e.Name, e.ID))
		}
	}

	links, _ := p.Links().All()
	for _, relay := range p.Relays().All() {
		current, _ := p.MachineKeys().MachineName(relay.Machine)
		links = append(links, localstate.Link{MachineID: relay.Machine, MachineName: current})
	}
	for _, l := range links { // without a team, only the name shows the replacement
		if l.MachineName == naming.ReplacedNamePrefix(l.MachineID)+name {
			names = append(names, l.MachineName)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// WithReplacedMachineHint extends an error about an unreachable machine, in case the user meant a machine that it replaced.
func WithReplacedMachineHint(p *localstate.Plane, name string, f *fault.Error) *fault.Error {
	var hint strings.Builder
	for _, old := range replacedMachineNames(p, name) {
		fmt.Fprintf(&hint, "the old %s is now named %s\n", printable.Line(name), printable.Line(old))
	}
	if hint.Len() == 0 {
		return f
	}
	return f.WithHint("%s", strings.TrimSpace(hint.String()+f.Hint))
}
