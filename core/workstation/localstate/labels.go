package localstate

import "fleet.example/fleet/core/protocol/wire"

// QueueInitialLabels queues the labels of a newly admitted machine for the team to sign.
//
// It does nothing if the team already has a machine with this ID. The plane assigns the ID, and a compromised plane
// could return an existing machine's ID to get the labels signed for that machine.
func (q TeamChangeQueue) QueueInitialLabels(machine string, labels map[string]string) error {
	if len(labels) == 0 || !wire.IsMachineID(machine) {
		return nil
	}
	shared, err := q.plane.TeamEntries().appliedEntries()
	if _, known := shared[machine]; err != nil || known {
		return err
	}
	return q.QueueLabels(machine, wire.LabelRequest{Set: labels})
}

// QueueLabels queues a label change for the team. The user will sign it, so the labels must come from the user and never
// from the plane (R48).
func (q TeamChangeQueue) QueueLabels(machine string, req wire.LabelRequest) error {
	shared, err := q.plane.TeamEntries().appliedEntries()
	if err != nil {
		return err
	}

	signed := shared[machine].Labels
	var changes []TeamChange
	note := func(key, value string, set bool) {
		change := TeamChange{Kind: ChangeLabel, SubjectMachineOrHost: machine, NameOrLabelKey: key, Value: value, On: set}
		if was, has := signed[key]; has != set || was != value || q.Has(change) {
			changes = append(changes, change)
		}
	}

	for _, key := range req.RemoveKeys {
		if _, setToo := req.Set[key]; !setToo {
			note(key, "", false)
		}
	}

	for key, value := range req.Set {
		note(key, value, true)
	}

	return q.queueIfTeamHasChain(changes...)
}
