package teamdir

import (
	"cmp"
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
	// ChoseDepot means that the keys have chosen the team's depot, and the plan leaves it to the caller to keep or replace it.
	ChoseDepot bool

	keys    []string
	adopts  []teamlist.Digest        // the earlier changes of stolen keys that the thief has removed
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
		switch p.name {
		case partDepot:
			d.ChoseDepot = true
		case partLink:
			dropped = append(dropped, p)
		default:
			adopted = append(adopted, p)
		}
	}
	d.Adopted = a.describe(adopted)
	d.Dropped = a.describe(dropped)
	d.Lists = a.listsWhere(func(s *teamlist.Signed) bool { return slices.Contains(d.keys, s.Signer) })
	return d
}

// PlanDistrustSince plans a removal that drops all that the removed keys have signed, if it has arrived after a time. That
// includes their changes of the list, and the changes of the keys that they have added. A thief can replace one stolen
// key by another, so no key returns that belongs to a person who leaves, or that has added a stolen key after that time.
func (a *Accepted) PlanDistrustSince(roster teamlist.Roster, arrivals *Arrivals, since, now time.Time) (d *Distrust, err error) {
	d = &Distrust{}
	if d.earlier, err = arrivals.inForceAt(a, since); err != nil {
		return nil, err
	}
	head := a.Chain.inForce.Head
	isLate := func(s *teamlist.Signed) bool { return arrivals.isAfter(s.Digest, since) }
	var hidden []string // stolen keys that an earlier list has removed
	isStolen := func(key string) bool {
		return (roster.IsFormer(key) && !head.IsFormer(key)) || slices.Contains(hidden, key)
	}
	late := a.listsWhere(isLate)
	for found := -1; found != len(hidden); {
		found = len(hidden)
		d.Roster = a.Chain.chain.Undo(head.Roster, a.Chain.inForce.Lists(), func(s *teamlist.Signed) bool { return isStolen(s.Signer) && isLate(s) })
		for _, former := range head.Former {
			key := former.Fingerprint
			returns := slices.Contains(d.Roster.Returned, key)
			ownerLeaves := head.Member(former.Name) != nil && roster.Member(former.Name) == nil
			signedLate := slices.ContainsFunc(late, func(c ListChange) bool { return c.Next.Signer == key })
			addedStolen := slices.ContainsFunc(late, func(c ListChange) bool { return c.Next.Signer == key && c.adds(isStolen) })
			leavesWithOwner := ownerLeaves && (returns || signedLate)
			wasReplacedByThief := returns && addedStolen
			if !isStolen(key) && (leavesWithOwner || wasReplacedByThief) {
				hidden = append(hidden, key)
			}
		}
	}
	for _, key := range roster.Former {
		if _, counts := teamlist.FindKey(d.Roster.Keys(), key.Fingerprint); !counts || isStolen(key.Fingerprint) {
			d.Roster.Remove(key)
		}
	}
	d.Roster.Replace(&head.Roster, now)
	d.Lists = a.listsWhere(func(s *teamlist.Signed) bool { return isStolen(s.Signer) && !isLate(s) })

	d.keys = append(a.endingKeys(&d.Roster), hidden...)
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
	if len(hidden) == 0 {
		return d, nil
	}
	before, err := arrivals.StateAt(a, since)
	if err != nil {
		return nil, err
	}
	d.adoptEarlier(before, hidden)
	return d, nil
}

// adoptEarlier keeps what removed keys had vouched for before the theft. The thief's own adoption of it is dropped.
func (d *Distrust) adoptEarlier(before *Accepted, keys []string) {
	parts := before.partsWhere(func(c acceptedChange) bool { return slices.Contains(keys, c.by) })
	for _, p := range parts {
		d.adopts = append(d.adopts, before.Chain.parts[p].Digest)
	}
	slices.Sort(d.adopts)
	d.adopts = slices.Compact(d.adopts)
	d.Adopted = append(d.Adopted, before.describe(parts)...)
}

// adds reports whether the list has a new key that matches.
func (c ListChange) adds(matches func(fingerprint string) bool) bool {
	before := c.Was.Keys()
	return slices.ContainsFunc(c.Next.Keys(), func(key teamlist.Key) bool {
		_, known := teamlist.FindKey(before, key.Fingerprint)
		return !known && matches(key.Fingerprint)
	})
}

func (d *Distrust) vouchesFor(c acceptedChange) bool { return slices.Contains(d.keys, c.by) }

// endingKeys returns the keys that may sign entries now, and may not under the next roster.
func (a *Accepted) endingKeys(next *teamlist.Roster) (keys []string) {
	isFull := hasFullKey(next)
	for _, key := range a.Chain.inForce.Keys {
		staysAdded := key.AddedWith != "" && !slices.Contains(keys, key.AddedWith) && !next.IsFormer(key.Fingerprint)
		stays := isFull(key.Fingerprint) || staysAdded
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
	if err := w.checkRoster(&d.Roster); err != nil {
		return Replaced{}, err
	}
	w.Accepted = cmp.Or(d.without, w.Accepted)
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
	if len(d.keys) > 0 {
		if err := w.writeChange(change{Header: header, Adopts: d.adopts, Distrusts: d.keys}); err != nil {
			return Replaced{}, err
		}
	}
	if d.without == nil {
		return w.ReplaceList(d.Roster, false)
	}
	replaced, err := w.ReplaceList(d.Roster, true)
	return Replaced{List: replaced.List}, err
}
