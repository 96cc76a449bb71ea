package operator

import (
	"maps"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/text/naming"
)

// TeamEntry is what the team's members have signed about a machine's name and labels. Nobody may change the labels.
type TeamEntry struct {
	ID, Name string
	Labels   map[string]string
}

// TeamEntries returns the machines of the team, in no sequence.
func (p *Plane) TeamEntries() ([]TeamEntry, error) {
	shared, err := p.sharedMachines()
	entries := make([]TeamEntry, 0, len(shared))
	for id, m := range shared {
		entries = append(entries, TeamEntry{id, m.Name, m.Labels})
	}
	return entries, err
}

// TeamEntry returns one machine of the team. It is empty if the team does not have the machine.
func (p *Plane) TeamEntry(machine string) (TeamEntry, error) {
	shared, err := p.sharedMachines()
	m, has := shared[machine]
	if !has {
		return TeamEntry{}, err
	}
	return TeamEntry{machine, m.Name, m.Labels}, err
}

// HasOwnName reports whether the machine has chosen its name, and no person has confirmed it.
func (e TeamEntry) HasOwnName() bool { return e.Labels[naming.UnconfirmedLabel] == naming.OwnName }

// GivenLabels returns the labels that people have set, and that the plane should have too.
func (e TeamEntry) GivenLabels() map[string]string {
	if !e.HasOwnName() {
		return e.Labels
	}
	labels := maps.Clone(e.Labels)
	delete(labels, naming.UnconfirmedLabel)
	return labels
}

// NoteName notes for the team that a person has given a machine this name, or has confirmed it.
func (p *Plane) NoteName(machine, name string) error {
	return p.NoteForTeam(TeamChange{Kind: ChangeName, Subject: machine, Name: name})
}

// CodeNameTaken means that another machine has the name.
const CodeNameTaken = "name_taken"

// CheckNameIsFree returns an error if the team has another machine with this name. It skips a machine that this computer
// is renaming or deleting.
func (p *Plane) CheckNameIsFree(machine, name string) error {
	shared, err := p.sharedMachines()
	if err != nil {
		return err
	}
	p.team.mu.Lock()
	defer p.team.mu.Unlock()
	if p.team.byName == nil {
		p.team.byName = map[string][]string{}
		for id, m := range shared {
			p.team.byName[m.Name] = append(p.team.byName[m.Name], id)
		}
	}
	for _, id := range p.team.byName[name] {
		if id != machine && !p.HasTeamChange(TeamChange{Kind: ChangeName, Subject: id}) && !p.HasTeamChange(TeamChange{Kind: ChangeDeleted, Subject: id}) {
			return fault.New(fault.Refused, CodeNameTaken, "the team's machine %s has the name %s", id, name).
				WithSteps(remedy.Remove("names in a team are unique, so choose another one; if that machine no longer exists, run", "delete", id).
					Destroying("the machine's labels, its waiting orders and its access"))
		}
	}
	return nil
}
