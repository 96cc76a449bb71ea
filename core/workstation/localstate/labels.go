package localstate

import "fleet.example/fleet/core/protocol/wire"

// NoteFirstLabels notes the labels of a machine that the plane has just admitted. It skips a machine that the team has
// already, because the plane chooses the ID, and could so get these labels signed for another machine.
func (s Changes) NoteFirstLabels(machine string, labels map[string]string) error {
	if len(labels) == 0 || !wire.IsMachineID(machine) {
		return nil
	}
	shared, err := s.plane.Entries().sharedMachines()
	if _, known := shared[machine]; err != nil || known {
		return err
	}
	return s.NoteLabels(machine, wire.LabelRequest{Set: labels})
}

// NoteLabels notes a change of labels for the team. The labels must come from the person, and never from the plane (R48).
func (s Changes) NoteLabels(machine string, req wire.LabelRequest) error {
	shared, err := s.plane.Entries().sharedMachines()
	if err != nil {
		return err
	}
	signed := shared[machine].Labels
	var changes []TeamChange
	note := func(key, value string, set bool) {
		change := TeamChange{Kind: ChangeLabel, Subject: machine, Name: key, Value: value, On: set}
		if was, has := signed[key]; has != set || was != value || s.Has(change) {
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
	return s.noteForChainedTeam(changes...)
}
