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
	memberName    string
	memberIsAdmin bool // of the member
	isFormer      bool
	rights        wire.Signer
}

func (s keyStatus) isActive() bool { return s.memberName != "" && !s.isFormer }

func (s keyStatus) equal(other keyStatus) bool {
	return s.memberName == other.memberName && s.memberIsAdmin == other.memberIsAdmin && s.isFormer == other.isFormer && s.rights.SameRights(other.rights)
}

// intersect returns the rights that both have.
func (s keyStatus) intersect(other keyStatus) keyStatus {
	rights, left := signerfile.IntersectRights(s.rights, other.rights)
	if !s.isActive() || !other.isActive() || s.memberName != other.memberName || !left {
		return keyStatus{}
	}
	return keyStatus{memberName: s.memberName, memberIsAdmin: s.memberIsAdmin && other.memberIsAdmin, rights: rights}
}

func (r *Roster) keyStatuses() map[string]keyStatus {
	all := map[string]keyStatus{}
	for _, f := range r.FormerKeys {
		all[f.Fingerprint] = keyStatus{memberName: f.MemberName, isFormer: true}
	}
	for _, key := range r.Keys() {
		all[key.Fingerprint] = keyStatus{memberName: key.Comment, memberIsAdmin: r.Member(key.Comment).Admin, rights: key.Signer}
	}
	return all
}

// GrantsNoMoreThan reports whether r gives no right that "other" lacks. That includes the added keys that "other" has removed.
func (r *Roster) GrantsNoMoreThan(other *Roster) bool {
	theirs := other.keyStatuses()
	ours := r.keyStatuses()
	for fingerprint, s := range ours {
		if s.isActive() && !s.equal(s.intersect(theirs[fingerprint])) {
			return false
		}
	}
	return !slices.ContainsFunc(other.FormerKeys, func(f FormerKey) bool { return !ours[f.Fingerprint].isFormer })
}

// HaveCommonAdmin reports whether somebody can join these lists.
func HaveCommonAdmin(sides ...*SignedList) bool {
	return slices.ContainsFunc(sides[0].adminFingerprints, func(admin string) bool {
		return !slices.ContainsFunc(sides, func(s *SignedList) bool { return !s.IsAdmin(admin) })
	})
}

// MergeFork returns the roster that joins the sides of a fork. "now" is the time of the removals that it makes itself.
//
// A change counts unless another side has made a narrower one. A key with no command left is removed, and so is a new key
// of a member whom another side has removed. A side on which an administrator has signed whom another side has removed or
// demoted only narrows. A key that the accepted list has removed changes nothing on another side.
func (c *Chain) MergeFork(accepted *SignedList, sides []*SignedList, now time.Time) Roster {
	counted := make([]*SignedList, len(sides))
	for i, side := range sides {
		counted[i] = new(*side)
		counted[i].Roster = c.UndoSuspectChanges(side.Roster, c.ListsSince(accepted.Digest, side.Digest), func(s *SignedList) bool {
			return accepted.IsFormerKey(s.SignerFingerprint) && !c.IsSameOrDescendant(s.Digest, accepted.Digest)
		})
	}

	roster := c.mergeSides(counted, now)
	for _, side := range sides {
		roster.RecordKeyChangesSince(&side.Roster, now)
	}

	return roster
}

// IsForkByRemovedKeys reports whether a side of a fork is the work of keys that the accepted list has removed, and of the keys that
// they have made administrators.
func (c *Chain) IsForkByRemovedKeys(accepted, side *SignedList) bool {
	if c.IsSameOrDescendant(side.Digest, accepted.Digest) {
		return false
	}
	base := c.CommonAncestor(accepted, side)
	hasSay := func(s *SignedList) bool {
		return base.IsAdmin(s.SignerFingerprint) && !accepted.IsFormerKey(s.SignerFingerprint)
	}
	return !slices.ContainsFunc(c.ListsSince(accepted.Digest, side.Digest), hasSay)
}

// mergeSides is MergeFork for a party that is on no side.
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

	return buildMergedRoster(merged, base, sides, now)
}

// signedByDeposedAdmin reports whether a list of one side is signed by an administrator of the base whom another side has deposed.
func (c *Chain) signedByDeposedAdmin(base, side *SignedList, sides []*SignedList) bool {
	for _, other := range sides {
		for _, s := range c.ListsSince(other.Digest, side.Digest) {
			if base.IsAdmin(s.SignerFingerprint) && !other.IsAdmin(s.SignerFingerprint) {
				return true
			}
		}
	}
	return false
}

// buildMergedRoster names every key of the lists: as a member's, or as a former one.
func buildMergedRoster(merged map[string]keyStatus, base *SignedList, sides []*SignedList, now time.Time) (r Roster) {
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
		if !s.isActive() || hasLeft(s.memberName) {
			r.FormerKeys = append(r.FormerKeys, key)
			return
		}

		if r.Member(s.memberName) == nil {
			r.Members = append(r.Members, Member{Name: s.memberName, Admin: true})
		}

		m := r.Member(s.memberName)
		m.Admin = m.Admin && s.memberIsAdmin
		m.Keys = append(m.Keys, Key{Signer: s.rights}.SignerFileLine())
	}

	lists := slices.Concat([]*SignedList{base}, sides)
	for _, s := range lists {
		for _, f := range s.FormerKeys {
			place(f)
		}
	}

	for _, s := range lists {
		for _, key := range s.Keys() {
			place(FormerKey{MemberName: key.Comment, Fingerprint: key.Fingerprint, RemovedAt: now})
		}
		r.ReturnedFingerprints = append(r.ReturnedFingerprints, s.ReturnedFingerprints...)
	}

	slices.Sort(r.ReturnedFingerprints)
	r.ReturnedFingerprints = slices.DeleteFunc(slices.Compact(r.ReturnedFingerprints), r.IsFormerKey)
	r.KeptOutsideKeys = slices.DeleteFunc(slices.Clone(sides[0].KeptOutsideKeys), func(kept string) bool {
		return slices.ContainsFunc(sides, func(s *SignedList) bool { return !slices.Contains(s.KeptOutsideKeys, kept) })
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
			members = append(members, cmp.Or(after[key].memberName, base[key].memberName))
		}
		return members
	}

	against := func(side, opposite *SignedList) []string {
		involved := changedBy(opposite)
		for _, s := range c.ListsSince(side.Digest, opposite.Digest) {
			involved = append(involved, base[s.SignerFingerprint].memberName)
		}
		return slices.DeleteFunc(changedBy(side), func(name string) bool { return !slices.Contains(involved, name) })
	}

	contested := append(against(one, other), against(other, one)...)
	slices.Sort(contested)
	return slices.Compact(contested)
}
