package team

import (
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// departureFacts holds the evidence for whether a user at the plane is the member being removed from the team. The plane's
// users and the team's members are separate records, and their names need not match.
type departureFacts struct {
	isStillMember       bool // the removal has taken only some of the member's keys
	sameName            bool
	planeUserLocked     bool
	hasNoKey            bool
	hasOnlyTokens       bool
	hasCurrentMemberKey bool // the user owns a key of a present member
	hasRemovedKey       bool // the user owns a removed key of this member
	hasKeptKey          bool // an administrator has named one of the user's keys in fleet team sync --keep
	losesAllKeys        bool // each key is a removed key, or was added with a removed key
}

func departureFactsOf(v *teamdir.View, member string, person wire.Person) departureFacts {
	removed := (&Removal{MemberName: member}).AlreadyRemovedKeys(v)
	stays := func(key wire.PersonKey) bool { return !IsRevokedWith(v, key, removed...) }
	isKept := func(key wire.PersonKey) bool { return slices.Contains(v.MemberList.KeptOutsideKeys, key.Fingerprint) }

	return departureFacts{
		isStillMember:       v.MemberList.Member(member) != nil,
		sameName:            person.Name == member,
		planeUserLocked:     person.Locked,
		hasNoKey:            len(person.Keys) == 0,
		hasOnlyTokens:       hasOnlyTokens(person),
		hasCurrentMemberKey: len(membersOfPlaneUser(v, person)) > 0,
		hasRemovedKey:       provablyOwnsKey(person, member, removed),
		hasKeptKey:          slices.ContainsFunc(person.Keys, isKept),
		losesAllKeys:        !slices.ContainsFunc(person.Keys, stays),
	}
}

// IsDepartedMember reports whether a user at the plane is the member who left the team, and so must be locked.
func IsDepartedMember(v *teamdir.View, member string, person wire.Person) bool {
	facts := departureFactsOf(v, member, person)
	switch {
	case facts.isStillMember, facts.hasCurrentMemberKey: // a lock would shut out a present member
		return false
	case facts.hasNoKey: // a user can delete all keys and keep tokens, so only the name is left to compare
		return facts.sameName
	}
	return facts.hasRemovedKey || facts.losesAllKeys
}

// MayBeDepartedMember reports whether a user at the plane might be the member who left, although IsDepartedMember could not
// establish it. An administrator must then decide.
func MayBeDepartedMember(v *teamdir.View, member string, person wire.Person) bool {
	facts := departureFactsOf(v, member, person)
	switch {
	case facts.isStillMember: // nobody has left
		return false
	case facts.planeUserLocked, facts.hasKeptKey: // an administrator has already decided
		return false
	}
	return facts.sameName || facts.hasRemovedKey || facts.hasOnlyTokens
}

// IsRevokedWith reports whether a login key at the plane must be revoked when the keys in "removed" leave the team. That is
// so if it is a removed key itself. It is also so if a removed key was used to add it, unless it is in the member list
// or an administrator chose to keep it.
func IsRevokedWith(v *teamdir.View, key wire.PersonKey, removed ...string) bool {
	isRemoved := func(fingerprint string) bool { return slices.Contains(removed, fingerprint) }
	member, _ := v.KeyHolder(key.Fingerprint)
	switch {
	case isRemoved(key.Fingerprint):
		return true
	case member != nil, slices.Contains(v.MemberList.KeptOutsideKeys, key.Fingerprint): // the team has accepted this key separately
		return false
	}
	return slices.ContainsFunc(key.AddedByKeys, isRemoved) // an attacker may have added it with the removed key
}

func isOnlyOwner(person wire.Person, all []wire.Person) bool {
	otherOwner := func(p wire.Person) bool { return p.Role == wire.RoleOwner && !p.Locked && p.Name != person.Name }
	return person.Role == wire.RoleOwner && !slices.ContainsFunc(all, otherOwner)
}
