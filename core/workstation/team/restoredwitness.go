package team

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/view"
)

// Witnesses is what the machines of a restored plane say about this computer's list.
type Witnesses struct {
	// Missing has the names of the machines whose next check could show that this computer has missed a list.
	Missing []string
	// Ahead has the names of the machines that have confirmed a later list.
	Ahead []string
	// Dropped has the fingerprints of the members' keys that these machines no longer accept.
	Dropped []string
}

// AskWitnesses takes all its facts from one answer of the plane, and fails without that answer.
func AskWitnesses(ctx context.Context, s Session, client *planeclient.Client, state wire.RestoreState) (w Witnesses, err error) {
	inForce, err := s.Plane.TeamLists()
	if err != nil {
		return w, err
	}
	entries, err := s.Plane.TeamEntries()
	if err != nil {
		return w, err
	}
	var ids []string
	for _, entry := range entries {
		ids = append(ids, entry.ID)
	}
	reports, err := client.Signers(ctx, ids)
	if err != nil {
		return w, fmt.Errorf("cannot compare the team with the machines: %w", err)
	}
	silent := map[string]float64{}
	for _, entry := range entries {
		name := view.MachineName(entry.Name, entry.ID)
		report := reports[entry.ID]
		if report.AgeS != nil {
			silent[name] = *report.AgeS
		}
		if inForce == nil || !s.Plane.HasLaterList(inForce, entry.ID, report) {
			continue
		}
		address, err := s.Plane.Address(entry.ID)
		if err != nil {
			return w, err
		}
		w.Ahead = append(w.Ahead, name)
		w.Dropped = append(w.Dropped, droppedKeys(s.Plane.Team().People, address.Value, report)...)
	}
	slices.Sort(w.Ahead)
	slices.Sort(w.Dropped)
	w.Dropped = slices.Compact(w.Dropped)
	w.Missing = missingWitnesses(silent, state.AgeS, time.Since(state.BackupAt.Time).Seconds())
	return w, nil
}

// droppedKeys returns the fingerprints of the keys that the machine with this address should accept, and does not.
func droppedKeys(members []teamdir.Person, address string, report wire.MachineSigners) (dropped []string) {
	if report.Incomplete {
		return nil
	}
	for _, member := range members {
		for _, key := range SignersOf(member) {
			isReported := slices.ContainsFunc(report.Signers, func(r wire.ReportedSigner) bool { return r.Fingerprint == key.Fingerprint })
			if key.CountsOn(address) && !isReported {
				dropped = append(dropped, key.Fingerprint)
			}
		}
	}
	return dropped
}

// Removals returns what takes the dropped keys from the members.
func (w Witnesses) Removals(members []teamdir.Person) (removals []Removal) {
	stays := func(fingerprint string) bool { return !slices.Contains(w.Dropped, fingerprint) }
	for _, member := range members {
		dropped := slices.DeleteFunc(fingerprintsOf(member), stays)
		if len(dropped) > 0 && len(dropped) == len(member.Keys) {
			removals = append(removals, Removal{Name: member.Name})
			continue
		}
		for _, fingerprint := range dropped {
			removals = append(removals, Removal{Name: member.Name, Fingerprint: fingerprint})
		}
	}
	return removals
}

// ReplaceLostList signs a list without the dropped keys, in place of the list that only machines have. It does so also if no key is
// dropped, because a machine can be taken over to another side of a fork, but never to an earlier list.
func ReplaceLostList(ctx context.Context, s Session, w Witnesses) error {
	s.BeforeEdit = nil // it would refuse because of the lost list
	removals := w.Removals(s.Plane.Team().People)
	for _, removal := range removals {
		if err := removal.RemoveFromList(ctx, s, func() error { return nil }); err != nil {
			return err
		}
	}
	if len(removals) > 0 {
		return nil
	}
	editor, err := Edit(ctx, s)
	if err != nil {
		return err
	}
	defer editor.Close()
	if err := editor.RequireAdmin(); err != nil {
		return err
	}
	return editor.ReplaceList(ctx, editor.Accepted.View.List, true)
}
