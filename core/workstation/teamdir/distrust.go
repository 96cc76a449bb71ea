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

// Distrust is the plan for fleet team rm --distrust, which removes keys that may have been stolen. It says which of the
// changes signed by those keys the team keeps, and which it discards.
type Distrust struct {
	Roster teamlist.Roster
	// Lists holds the member list changes that the stolen keys signed and that the plan keeps.
	Lists []ListChange
	// Adopted and Dropped describe, for the user, the changes that the stolen keys signed or adopted. The plan keeps
	// those in Adopted, and discards those in Dropped.
	Adopted, Dropped []string
	// ChoseDepot is true if a stolen key signed or adopted the team's depot setting, so the depot may be the attacker's. The
	// caller must decide whether to keep it. Only PlanDistrust sets this: PlanDistrustSince knows the time of the theft, and
	// discards what the stolen keys signed after it.
	ChoseDepot bool

	keys    []string
	adopts  []teamlist.Digest        // changes from before the theft, signed by keys that the attacker later removed
	without *Accepted                // the state without the dropped changes; nil if only links are dropped
	earlier map[string]teamlist.File // the files that were in effect at the time of the theft
}

// ListChange pairs a member list (Next) with its predecessor (Was). For a merge, Was is the first of the merged lists.
type ListChange struct{ Was, Next *teamlist.SignedList }

// PlanDistrust plans the removal of stolen keys when the time of the theft is unknown. It discards the SSH links and
// host key pins that those keys signed, and keeps their other changes. "roster" is the team without the keys.
func (a *Accepted) PlanDistrust(roster teamlist.Roster) *Distrust {
	d := &Distrust{Roster: roster, keys: a.revokedKeys(&roster)}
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
	d.Lists = a.listsWhere(func(s *teamlist.SignedList) bool { return slices.Contains(d.keys, s.Signer) })
	return d
}

// PlanDistrustSince plans the removal of keys that were stolen at a known time. It discards everything signed by those
// keys that reached this workstation after "since", including member list changes and the work of any keys that they
// added.
//
// Undoing a change to the member list normally brings back the keys that it removed. But an attacker may have used
// stolen key A to add key B, and then removed A, and A must not come back. So a key stays removed if it belongs to the
// member who is being removed, or if it added a stolen key after "since".
func (a *Accepted) PlanDistrustSince(roster teamlist.Roster, arrivals *Arrivals, since, now time.Time) (d *Distrust, err error) {
	d = &Distrust{}
	if d.earlier, err = arrivals.inForceAt(a, since); err != nil {
		return nil, err
	}

	head := a.Chain.inForce.Head
	isLate := func(s *teamlist.SignedList) bool { return arrivals.isAfter(s.Digest, since) }
	var hidden []string // stolen keys that are already gone from the member list
	isStolen := func(key string) bool {
		return (roster.IsFormer(key) && !head.IsFormer(key)) || slices.Contains(hidden, key)
	}

	late := a.listsWhere(isLate)
	for found := -1; found != len(hidden); {
		found = len(hidden)
		d.Roster = a.Chain.chain.UndoSuspectLists(head.Roster, a.Chain.inForce.Lists(), func(s *teamlist.SignedList) bool { return isStolen(s.Signer) && isLate(s) })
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

	d.Roster.PrepareToReplace(&head.Roster, now)
	d.Lists = a.listsWhere(func(s *teamlist.SignedList) bool { return isStolen(s.Signer) && !isLate(s) })

	d.keys = append(a.revokedKeys(&d.Roster), hidden...)
	isDropped := func(c acceptedChange) bool {
		return slices.Contains(d.keys, c.Signer) && arrivals.isAfter(c.Digest, since)
	}
	for _, c := range a.Chain.parts { // the attacker may have signed with a new key, then removed it and adopted its changes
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

// adoptEarlier keeps the changes that "keys" signed or adopted before the theft. The attacker has since removed these
// keys from the member list, so their changes are valid only because the attacker adopted them. The plan discards
// everything that the attacker signed, so it must adopt those changes itself.
func (d *Distrust) adoptEarlier(before *Accepted, keys []string) {
	parts := before.partsWhere(func(c acceptedChange) bool { return slices.Contains(keys, c.by) })
	for _, p := range parts {
		d.adopts = append(d.adopts, before.Chain.parts[p].Digest)
	}
	slices.Sort(d.adopts)
	d.adopts = slices.Compact(d.adopts)
	d.Adopted = append(d.Adopted, before.describe(parts)...)
}

// adds reports whether the change adds a key for which "matches" returns true.
func (c ListChange) adds(matches func(fingerprint string) bool) bool {
	before := c.Was.Keys()
	return slices.ContainsFunc(c.Next.Keys(), func(key teamlist.Key) bool {
		_, known := teamlist.FindKey(before, key.Fingerprint)
		return !known && matches(key.Fingerprint)
	})
}

func (d *Distrust) vouchesFor(c acceptedChange) bool { return slices.Contains(d.keys, c.by) }

// revokedKeys returns the full keys that lose the right to sign changes when "next" becomes the member list. That
// includes keys that were added with one of them.
func (a *Accepted) revokedKeys(next *teamlist.Roster) (keys []string) {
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

func (a *Accepted) listsWhere(matches func(*teamlist.SignedList) bool) (changes []ListChange) {
	for _, s := range a.Chain.inForce.Lists() {
		if len(s.Previous) > 0 && matches(s) {
			changes = append(changes, ListChange{Was: a.Chain.chain.List(s.Previous[0]), Next: s})
		}
	}
	return changes
}

// Distrust carries out a plan. It writes the member list last, so that the user can repeat an interrupted command (see
// ReplaceList).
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
		if err := writeFile(v.Dir, name, f); err != nil { // restore an older file that the attacker deleted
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
