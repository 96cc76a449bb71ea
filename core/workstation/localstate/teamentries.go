package localstate

import (
	"cmp"
	"maps"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/teamdir"
)

// TeamEntries gives access to the team's signed entries for machines.
type TeamEntries struct{ plane *Plane }

// TeamEntries returns the team entries that are stored for this plane.
func (p *Plane) TeamEntries() TeamEntries { return TeamEntries{p} }

// TeamEntry holds a machine's name and labels as the team's members signed them. The Labels map is shared, and must not
// be modified.
type TeamEntry struct {
	ID, Name string
	Labels   map[string]string
}

// All returns the team's machines in no particular order.
func (e TeamEntries) All() ([]TeamEntry, error) {
	shared, err := e.appliedEntries()
	entries := make([]TeamEntry, 0, len(shared))
	for id, m := range shared {
		entries = append(entries, TeamEntry{id, m.Name, m.Labels})
	}
	return entries, err
}

// Get returns one machine of the team. It is empty if the team does not have the machine.
func (e TeamEntries) Get(machine string) (TeamEntry, error) {
	shared, err := e.appliedEntries()
	m, has := shared[machine]
	if !has {
		return TeamEntry{}, err
	}
	return TeamEntry{machine, m.Name, m.Labels}, err
}

// SuccessorNamesByDeletedID returns, by the ID of each deleted machine, the name under which another machine takes its
// place: the name of its replacement, or else its own last name. v is the plane's team.
func (d Dirs) SuccessorNamesByDeletedID(v *teamdir.View) (map[string]string, error) {
	machines, err := d.AcceptedTeamMachines(v)
	names := map[string]string{}
	for _, m := range machines {
		if m.Deleted { // an older fleet stores no label, but the name still shows a replacement
			names[m.ID] = cmp.Or(m.Labels[naming.ReplacedByLabel], strings.TrimPrefix(m.Name, naming.ReplacedNamePrefix(m.ID)))
		}
	}
	return names, err
}

// HasSelfChosenName reports whether the machine chose its own name, and no user has confirmed it yet.
func (e TeamEntry) HasSelfChosenName() bool {
	return e.Labels[naming.UnconfirmedLabel] == naming.UnconfirmedNameValue
}

// LabelsForPlane returns the labels that should also be at the plane. It omits the label that marks a self-chosen name as
// unconfirmed, which exists only in the team's entry.
func (e TeamEntry) LabelsForPlane() map[string]string {
	if !e.HasSelfChosenName() {
		return e.Labels
	}
	labels := maps.Clone(e.Labels)
	delete(labels, naming.UnconfirmedLabel)
	return labels
}

// CodeNameTaken means that another machine has the name.
const CodeNameTaken = wire.CodeNameTaken

// CheckNameIsFree returns an error if the team has another machine with this name.
func (e TeamEntries) CheckNameIsFree(machine, name string) error {
	holders, err := e.IDsWithName(name)
	for _, id := range holders {
		if id != machine {
			return fault.New(fault.Refused, CodeNameTaken, "machine %s in the team is already named %s", id, name).
				WithSteps(remedy.Remove("names must be unique within a team, so choose another; if that machine no longer exists, run", "delete", id).
					Destroying("the machine's labels, waiting orders and access"))
		}
	}
	return err
}

// IDsWithName returns the IDs of the team's machines that have this name. It skips a machine that this workstation is
// renaming or deleting.
func (e TeamEntries) IDsWithName(name string) (ids []string, _ error) {
	shared, err := e.appliedEntries()
	if err != nil {
		return nil, err
	}

	e.plane.team.mu.Lock()
	defer e.plane.team.mu.Unlock()

	if e.plane.team.idsByName == nil {
		e.plane.team.idsByName = map[string][]string{}
		for id, m := range shared {
			e.plane.team.idsByName[m.Name] = append(e.plane.team.idsByName[m.Name], id)
		}
	}

	for _, id := range e.plane.team.idsByName[name] {
		isRenamed := e.plane.TeamChangeQueue().Has(TeamChange{Kind: ChangeName, SubjectMachineOrHost: id})
		if !isRenamed && !e.plane.TeamChangeQueue().Has(TeamChange{Kind: ChangeDeleted, SubjectMachineOrHost: id}) {
			ids = append(ids, id)
		}
	}

	return ids, nil
}

// SignedLabels returns the labels in the team's entries, by machine ID. It omits the machines that have none. The caller
// must not change the labels.
func (e TeamEntries) SignedLabels() (map[string]map[string]string, error) {
	shared, err := e.appliedEntries()
	labels := map[string]map[string]string{}
	for id, m := range shared {
		if given := (TeamEntry{Labels: m.Labels}).LabelsForPlane(); len(given) > 0 {
			labels[id] = given
		}
	}
	return labels, err
}
