package teamlist

import (
	"cmp"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// keyStatus is what a roster says about one key. The zero value is a key that the roster does not know.
type keyStatus struct {
	member   string
	admin    bool // of the member
	isFormer bool
	rights   wire.Signer
}

func (s keyStatus) isActive() bool { return s.member != "" && !s.isFormer }

func (s keyStatus) equal(other keyStatus) bool {
	return s.member == other.member && s.admin == other.admin && s.isFormer == other.isFormer && s.rights.SameRights(other.rights)
}

// intersect returns the rights that both have.
func (s keyStatus) intersect(other keyStatus) keyStatus {
	rights, left := signerfile.IntersectRights(s.rights, other.rights)
	if !s.isActive() || !other.isActive() || s.member != other.member || !left {
		return keyStatus{}
	}
	return keyStatus{member: s.member, admin: s.admin && other.admin, rights: rights}
}

func (r *Roster) keyStatuses() map[string]keyStatus {
	all := map[string]keyStatus{}
	for _, f := range r.Former {
		all[f.Fingerprint] = keyStatus{member: f.Name, isFormer: true}
	}
	for _, key := range r.Keys() {
		all[key.Fingerprint] = keyStatus{member: key.Comment, admin: r.Member(key.Comment).Admin, rights: key.Signer}
	}
	return all
}

// IsSubsetOf reports whether r gives no right that "other" lacks. That includes the added keys that "other" has removed.
func (r *Roster) IsSubsetOf(other *Roster) bool {
	theirs := other.keyStatuses()
	ours := r.keyStatuses()
	for fingerprint, s := range ours {
		if s.isActive() && !s.equal(s.intersect(theirs[fingerprint])) {
			return false
		}
	}
	return !slices.ContainsFunc(other.Former, func(f FormerKey) bool { return !ours[f.Fingerprint].isFormer })
}

// HaveCommonAdmin reports whether somebody can join these lists.
func HaveCommonAdmin(sides ...*SignedList) bool {
	return slices.ContainsFunc(sides[0].admins, func(admin string) bool {
		return !slices.ContainsFunc(sides, func(s *SignedList) bool { return !s.IsAdmin(admin) })
	})
}

// Merge returns the roster that joins the sides of a fork. "now" is the time of the removals that it makes itself.
//
// A change counts unless another side has made a narrower one. A key with no command left is removed, and so is a new key
// of a member whom another side has removed. A side on which an administrator has signed whom another side has removed or
// demoted only narrows. A key that the accepted list has removed changes nothing on another side.
func (c *Chain) Merge(accepted *SignedList, sides []*SignedList, now time.Time) Roster {
	counted := make([]*SignedList, len(sides))
	for i, side := range sides {
		counted[i] = new(*side)
		counted[i].Roster = c.UndoSuspectLists(side.Roster, c.Between(accepted.Digest, side.Digest), func(s *SignedList) bool {
			return accepted.IsFormer(s.Signer) && !c.Follows(s.Digest, accepted.Digest)
		})
	}

	roster := c.mergeSides(counted, now)
	for _, side := range sides {
		roster.PrepareToReplace(&side.Roster, now)
	}

	return roster
}

// IsVoidSide reports whether a side of a fork is the work of keys that the accepted list has removed, and of the keys that
// they have made administrators.
func (c *Chain) IsVoidSide(accepted, side *SignedList) bool {
	if c.Follows(side.Digest, accepted.Digest) {
		return false
	}
	base := c.CommonAncestor(accepted, side)
	hasSay := func(s *SignedList) bool { return base.IsAdmin(s.Signer) && !accepted.IsFormer(s.Signer) }
	return !slices.ContainsFunc(c.Between(accepted.Digest, side.Digest), hasSay)
}

// mergeSides is Merge for a party that is on no side.
func (c *Chain) mergeSides(sides []*SignedList, now time.Time) Roster {
	base := c.CommonAncestor(sides...)
	before := base.keyStatuses()
	merged := base.keyStatuses()

	changed := map[string]bool{}
	for _, side := range sides {
		onlyNarrows := c.signedByDeposedAdmin(base, side, sides)
		after := side.keyStatuses()
		for fingerprint := range before { // a list can also leave a key out without naming it
			if _, named := after[fingerprint]; !named {
				after[fingerprint] = keyStatus{}
			}
		}

		for fingerprint, s := range after {
			if s.equal(before[fingerprint]) {
				continue
			}
			if onlyNarrows {
				s = s.intersect(before[fingerprint])
			}
			if changed[fingerprint] {
				s = s.intersect(merged[fingerprint])
			}
			merged[fingerprint] = s
			changed[fingerprint] = true
		}
	}

	return rosterOf(merged, base, sides, now)
}

// signedByDeposedAdmin reports whether a list of one side is signed by an administrator of the base whom another side has deposed.
func (c *Chain) signedByDeposedAdmin(base, side *SignedList, sides []*SignedList) bool {
	for _, other := range sides {
		for _, s := range c.Between(other.Digest, side.Digest) {
			if base.IsAdmin(s.Signer) && !other.IsAdmin(s.Signer) {
				return true
			}
		}
	}
	return false
}

// rosterOf names every key of the lists: as a member's, or as a former one.
func rosterOf(merged map[string]keyStatus, base *SignedList, sides []*SignedList, now time.Time) (r Roster) {
	hasLeft := func(name string) bool {
		return base.Member(name) != nil && slices.ContainsFunc(sides, func(s *SignedList) bool { return s.Member(name) == nil })
	}
	done := map[string]bool{}

	place := func(key FormerKey) {
		if done[key.Fingerprint] {
			return
		}

		done[key.Fingerprint] = true
		s := merged[key.Fingerprint]
		if !s.isActive() || hasLeft(s.member) {
			r.Former = append(r.Former, key)
			return
		}

		if r.Member(s.member) == nil {
			r.Members = append(r.Members, Member{Name: s.member, Admin: true})
		}

		m := r.Member(s.member)
		m.Admin = m.Admin && s.admin
		m.Keys = append(m.Keys, Key{Signer: s.rights}.Line())
	}

	lists := slices.Concat([]*SignedList{base}, sides)
	for _, s := range lists {
		for _, f := range s.Former {
			place(f)
		}
	}

	for _, s := range lists {
		for _, key := range s.Keys() {
			place(FormerKey{Name: key.Comment, Fingerprint: key.Fingerprint, At: now})
		}
		r.Returned = append(r.Returned, s.Returned...)
	}

	slices.Sort(r.Returned)
	r.Returned = slices.DeleteFunc(slices.Compact(r.Returned), r.IsFormer)
	r.Kept = slices.DeleteFunc(slices.Clone(sides[0].Kept), func(kept string) bool {
		return slices.ContainsFunc(sides, func(s *SignedList) bool { return !slices.Contains(s.Kept, kept) })
	})
	return r
}

// ContestedMembers returns the members whom one side of a fork has changed, while the other side has changed them too, or has
// their signature.
func (c *Chain) ContestedMembers(one, other *SignedList) []string {
	base := c.CommonAncestor(one, other).keyStatuses()
	changedBy := func(side *SignedList) (members []string) {
		after := side.keyStatuses()
		for _, key := range changedKeys(base, after) {
			members = append(members, cmp.Or(after[key].member, base[key].member))
		}
		return members
	}

	against := func(side, opposite *SignedList) []string {
		involved := changedBy(opposite)
		for _, s := range c.Between(side.Digest, opposite.Digest) {
			involved = append(involved, base[s.Signer].member)
		}
		return slices.DeleteFunc(changedBy(side), func(name string) bool { return !slices.Contains(involved, name) })
	}

	contested := append(against(one, other), against(other, one)...)
	slices.Sort(contested)
	return slices.Compact(contested)
}
