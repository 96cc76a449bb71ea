package team

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Witnesses is what the machines of a restored plane say about this computer's list.
type Witnesses struct {
	// Missing has the names of the machines whose next check could show that this computer has missed a list.
	Missing []string
	// Ahead has the names of the machines that have confirmed a list that this computer lacks.
	Ahead []string
	// Compared has the names of those among them that have reported all their keys, by ID. Any other machine could get a
	// removed key back with this computer's list.
	Compared map[string]string
	// Dropped has the fingerprints of the members' keys that the compared machines no longer accept.
	Dropped []string
	// Unproven has the fingerprints of the other keys, if they count on none of these machines, or the machines disagree.
	Unproven []string
}

// witness is the complete report of a machine with a list that this computer lacks.
type witness struct {
	address   string
	report    wire.MachineSigners
	newerKeys []string // the fingerprints that this computer's side of a fork has added
}

// AskWitnesses compares this computer's list with the machines' signed reports. It fails if the plane does not answer.
func AskWitnesses(ctx context.Context, s Session, client *planeclient.Client, state wire.RestoreState) (w Witnesses, err error) {
	inForce, err := s.Plane.Lists().InForce()
	if err != nil {
		return w, err
	}
	entries, err := s.Plane.Entries().All()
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
	var compared []witness
	w.Compared = map[string]string{}
	silent := map[string]float64{}
	for _, entry := range entries {
		name := phrase.MachineName(entry.Name, entry.ID)
		report := reports[entry.ID]
		if report.AgeS != nil {
			silent[name] = *report.AgeS
		}
		if inForce == nil || !s.Plane.Lists().HasUnknown(inForce, entry.ID, report) {
			continue
		}
		address, err := s.Plane.Machines().Address(entry.ID)
		if err != nil {
			return w, err
		}
		w.Ahead = append(w.Ahead, name)
		if !report.Incomplete {
			w.Compared[entry.ID] = name
			compared = append(compared, witness{address.Value, report, keysAddedFrom(inForce.Lists(), report.Team)})
		}
	}
	slices.Sort(w.Ahead)
	for _, member := range s.Plane.Team().People {
		for _, key := range SignersOf(member) {
			w.judge(key, compared)
		}
	}
	w.Missing = missingWitnesses(silent, state.AgeS, time.Since(state.BackupAt.Time).Seconds())
	return w, nil
}

// keysAddedFrom returns the keys that a machine cannot know, because they first appear in a list whose number is at least
// that of the machine's list.
func keysAddedFrom(lists []*teamlist.Signed, onMachine *wire.TeamReport) []string {
	isOlder := map[string]bool{}
	for _, list := range lists {
		for _, key := range list.Keys() {
			isOlder[key.Fingerprint] = isOlder[key.Fingerprint] || list.Number < onMachine.Number
		}
	}
	maps.DeleteFunc(isOlder, func(_ string, older bool) bool { return older })
	return slices.Collect(maps.Keys(isOlder))
}

// judge notes a key as dropped if at least half of the machines with one list lack it. Machines with another list cannot
// outvote them, because theirs may be from before the removal.
func (w *Witnesses) judge(key wire.Signer, compared []witness) {
	accepting := map[string]int{} // by list
	lacking := map[string]int{}
	isKey := func(r wire.ReportedSigner) bool { return r.Fingerprint == key.Fingerprint }
	for _, m := range compared {
		switch {
		case !key.CountsOn(m.address):
		case slices.ContainsFunc(m.report.Signers, isKey) || slices.Contains(m.newerKeys, key.Fingerprint):
			accepting[m.report.Team.List]++
		default:
			lacking[m.report.Team.List]++
		}
	}
	for list, count := range lacking {
		if count >= accepting[list] {
			w.Dropped = append(w.Dropped, key.Fingerprint)
			return
		}
	}
	if len(accepting) == 0 || len(lacking) > 0 {
		w.Unproven = append(w.Unproven, key.Fingerprint)
	}
}

// Doubtful returns the names of the members with an unproven key.
func (w Witnesses) Doubtful(members []teamdir.Person) (names []string) {
	isUnproven := func(key teamdir.Key) bool { return slices.Contains(w.Unproven, key.Fingerprint) }
	for _, member := range members {
		if slices.ContainsFunc(member.Keys, isUnproven) {
			names = append(names, member.Name)
		}
	}
	return names
}

// Removals returns the removals that take the dropped keys out of the list.
func (w Witnesses) Removals(members []teamdir.Person) (removals []Removal) {
	stays := func(fingerprint string) bool { return !slices.Contains(w.Dropped, fingerprint) }
	for _, member := range members {
		dropped := slices.DeleteFunc(fingerprintsOf(member), stays)
		if len(dropped) == len(member.Keys) {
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
	return editor.ReplaceList(ctx, editor.Accepted.View.List)
}
