package teamdir

import (
	"maps"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// Distrust is the plan for a list that removes keys which a thief may have used.
type Distrust struct {
	Roster teamlist.Roster
	// Lists has the lists that the keys have signed, and that stay as they are.
	Lists []ListChange
	// Adopted and Dropped describe the entries in force that the keys have signed or adopted.
	Adopted, Dropped []string

	keys    []string
	without *Accepted                // the state without the dropped changes; nil if only links are dropped
	earlier map[string]teamlist.File // the files that were in force before these
}

// ListChange is a list, with the first of the lists that it follows.
type ListChange struct{ Was, Next *teamlist.Signed }

// PlanDistrust plans a removal that drops only the links and pins that the removed keys have chosen.
func (a *Accepted) PlanDistrust(roster teamlist.Roster) *Distrust {
	d := &Distrust{Roster: roster, keys: a.endingKeys(&roster)}
	var adopted, dropped []part
	for _, p := range a.partsWhere(d.vouchesFor) {
		if p.name == partLink {
			dropped = append(dropped, p)
		} else {
			adopted = append(adopted, p)
		}
	}
	d.Adopted = a.describe(adopted)
	d.Dropped = a.describe(dropped)
	d.Lists = a.listsWhere(func(s *teamlist.Signed) bool { return slices.Contains(d.keys, s.Signer) })
	return d
}

// PlanDistrustSince plans a removal that drops all that the removed keys have signed, if it has arrived after a time. That
// includes their changes of the list, and the changes of the keys that they have added.
func (a *Accepted) PlanDistrustSince(roster teamlist.Roster, arrivals *Arrivals, since, now time.Time) (d *Distrust, err error) {
	d = &Distrust{}
	if d.earlier, err = arrivals.inForceAt(a, since); err != nil {
		return nil, err
	}
	head := a.Chain.inForce.Head
	isStolen := func(key string) bool { return roster.IsFormer(key) && !head.IsFormer(key) }
	isLate := func(s *teamlist.Signed) bool { return arrivals.isAfter(s.Digest, since) }
	d.Roster = a.Chain.chain.Undo(head.Roster, a.Chain.inForce.Lists(), func(s *teamlist.Signed) bool { return isStolen(s.Signer) && isLate(s) })
	for _, key := range roster.Former {
		if _, counts := teamlist.FindKey(d.Roster.Keys(), key.Fingerprint); !counts || isStolen(key.Fingerprint) {
			d.Roster.Remove(key)
		}
	}
	d.Roster.Replace(&head.Roster, now)
	d.Lists = a.listsWhere(func(s *teamlist.Signed) bool { return isStolen(s.Signer) && !isLate(s) })

	d.keys = a.endingKeys(&d.Roster)
	isDropped := func(c acceptedChange) bool {
		return slices.Contains(d.keys, c.Signer) && arrivals.isAfter(c.Digest, since)
	}
	for _, c := range a.Chain.parts { // a thief can also sign with a key of her own, remove it, and adopt its changes
		if d.vouchesFor(c) && d.Roster.IsFormer(c.Signer) && !slices.Contains(d.keys, c.Signer) {
			d.keys = append(d.keys, c.Signer)
		}
	}
	files := maps.Clone(a.Chain.Files)
	maps.Copy(files, d.earlier)
	if d.without, err = readWithout(a.View.Dir, withFiles(a.View, files), isDropped); err != nil {
		return nil, err
	}
	d.Dropped = a.describe(a.partsWhere(isDropped))
	d.Adopted = d.without.describe(d.without.partsWhere(d.vouchesFor))
	return d, nil
}

func (d *Distrust) vouchesFor(c acceptedChange) bool { return slices.Contains(d.keys, c.by) }

// endingKeys returns the keys that may sign entries now, and may not under the next roster.
func (a *Accepted) endingKeys(next *teamlist.Roster) (keys []string) {
	isFull := hasFullKey(next)
	for _, key := range a.Chain.inForce.Keys {
		stays := isFull(key.Fingerprint) || key.AddedWith != "" && !slices.Contains(keys, key.AddedWith) && !next.IsFormer(key.Fingerprint)
		if key.Kind() == wire.SignerFull && !stays {
			keys = append(keys, key.Fingerprint)
		}
	}
	return keys
}

func (a *Accepted) listsWhere(matches func(*teamlist.Signed) bool) (changes []ListChange) {
	for _, s := range a.Chain.inForce.Lists() {
		if len(s.Previous) > 0 && matches(s) {
			changes = append(changes, ListChange{Was: a.Chain.chain.List(s.Previous[0]), Next: s})
		}
	}
	return changes
}

// Distrust carries out a plan. Like ReplaceList, it writes the list last.
func (w Writer) Distrust(d *Distrust) (Replaced, error) {
	if d.without == nil {
		return w.ReplaceList(d.Roster, false)
	}
	if err := w.checkRoster(&d.Roster); err != nil {
		return Replaced{}, err
	}
	w.Accepted = d.without
	v := &w.Accepted.View
	for name, f := range d.earlier {
		if present, _ := readFile(v.Dir, name, maxChange); filepath.Dir(name) == PeopleDir || slices.Equal(present, f) {
			continue
		}
		if err := writeFile(v.Dir, name, f); err != nil { // the thief has removed what she has replaced
			return Replaced{}, err
		}
	}
	header := Header{Kind: kindChange, Team: string(v.Chain.Identity), List: v.List.Number + 1, Number: 1}
	if err := w.writeChange(change{Header: header, Distrusts: d.keys}); err != nil {
		return Replaced{}, err
	}
	_, err := w.ReplaceList(d.Roster, true)
	return Replaced{}, err
}
