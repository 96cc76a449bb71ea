package operator

import "fleet.example/fleet/core/protocol/wire"

// SignedLabels returns the labels in the team's entries, by machine ID. It omits the machines that have none. The caller
// must not change the labels.
func (p *Plane) SignedLabels() (map[string]map[string]string, error) {
	shared, err := p.sharedMachines()
	labels := map[string]map[string]string{}
	for id, m := range shared {
		if given := (TeamEntry{Labels: m.Labels}).GivenLabels(); len(given) > 0 {
			labels[id] = given
		}
	}
	return labels, err
}

// NoteFirstLabels notes the labels of a machine that the plane has just admitted. It skips a machine that the team has
// already, because the plane chooses the ID, and could so get these labels signed for another machine.
func (p *Plane) NoteFirstLabels(machine string, labels map[string]string) error {
	if len(labels) == 0 || !wire.IsMachineID(machine) {
		return nil
	}
	shared, err := p.sharedMachines()
	if _, known := shared[machine]; err != nil || known {
		return err
	}
	return p.NoteLabels(machine, wire.LabelRequest{Set: labels})
}

// NoteLabels notes a change of labels for the team. The labels must come from the person, and never from the plane (R48).
func (p *Plane) NoteLabels(machine string, req wire.LabelRequest) error {
	shared, err := p.sharedMachines()
	if err != nil {
		return err
	}
	signed := shared[machine].Labels
	var changes []TeamChange
	note := func(key, value string, set bool) {
		change := TeamChange{Kind: ChangeLabel, Subject: machine, Name: key, Value: value, On: set}
		if was, has := signed[key]; has != set || was != value || p.HasTeamChange(change) {
			changes = append(changes, change)
		}
	}
	for _, key := range req.Remove {
		if _, setToo := req.Set[key]; !setToo {
			note(key, "", false)
		}
	}
	for key, value := range req.Set {
		note(key, value, true)
	}
	return p.noteForChainedTeam(changes...)
}
