package team

import (
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// leaverFacts compares a person at the plane with a member whom an administrator removes.
type leaverFacts struct {
	isStillMember bool // the removal has taken only some of the member's keys
	sameName      bool
	locked        bool
	hasNoKey      bool
	hasOnlyTokens bool
	hasMemberKey  bool // the person owns a key of a present member
	hasRemovedKey bool // the person owns a removed key of this member
	hasKeptKey    bool // an administrator has named one of the person's keys in fleet team sync --keep
	losesAllKeys  bool // each key is a removed key, or was added with a removed key
}

func leaverFactsOf(v *teamdir.View, member string, person wire.Person) leaverFacts {
	removed := (&Removal{Name: member}).FormerKeys(v)
	stays := func(key wire.PersonKey) bool { return !GoesWith(v, key, removed...) }
	isKept := func(key wire.PersonKey) bool { return slices.Contains(v.List.Kept, key.Fingerprint) }
	return leaverFacts{
		isStillMember: v.List.Member(member) != nil,
		sameName:      person.Name == member,
		locked:        person.Locked,
		hasNoKey:      len(person.Keys) == 0,
		hasOnlyTokens: hasOnlyTokens(person),
		hasMemberKey:  len(membersAt(v, person)) > 0,
		hasRemovedKey: ownsKey(person, member, removed),
		hasKeptKey:    slices.ContainsFunc(person.Keys, isKept),
		losesAllKeys:  !slices.ContainsFunc(person.Keys, stays),
	}
}

// IsLeaver reports whether a person at the plane is the member who has left the team, and must be locked.
func IsLeaver(v *teamdir.View, member string, person wire.Person) bool {
	facts := leaverFactsOf(v, member, person)
	switch {
	case facts.isStillMember, facts.hasMemberKey: // a lock would shut out a present member
		return false
	case facts.hasNoKey: // a person can remove her last key and keep her tokens, so only the name identifies her
		return facts.sameName
	}
	return facts.hasRemovedKey || facts.losesAllKeys
}

// MayBeLeaver reports whether an administrator must decide about a person for whom IsLeaver is false.
func MayBeLeaver(v *teamdir.View, member string, person wire.Person) bool {
	facts := leaverFactsOf(v, member, person)
	switch {
	case facts.isStillMember: // nobody has left
		return false
	case facts.locked, facts.hasKeptKey: // an administrator has already decided
		return false
	}
	return facts.sameName || facts.hasRemovedKey || facts.hasOnlyTokens
}

// GoesWith reports whether the plane must remove a key together with the removed keys.
func GoesWith(v *teamdir.View, key wire.PersonKey, removed ...string) bool {
	isRemoved := func(fingerprint string) bool { return slices.Contains(removed, fingerprint) }
	member, _ := v.Holder(key.Fingerprint)
	switch {
	case isRemoved(key.Fingerprint):
		return true
	case member != nil, slices.Contains(v.List.Kept, key.Fingerprint): // the team has accepted this key separately
		return false
	}
	return slices.ContainsFunc(key.AddedWith, isRemoved) // a thief may have added it
}

func isOnlyOwner(person wire.Person, all []wire.Person) bool {
	otherOwner := func(p wire.Person) bool { return p.Role == wire.RoleOwner && !p.Locked && p.Name != person.Name }
	return person.Role == wire.RoleOwner && !slices.ContainsFunc(all, otherOwner)
}
