package team

import (
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Removal describes the removal of a member, or of one of a member's keys, from the team.
type Removal struct {
	MemberName  string
	Fingerprint string // the key, or "" for all keys of the member
	Distrust    bool   // the keys may be stolen, so discard the links and pins that they signed
	// StolenAt is when the keys were stolen, if known. Distrust then discards everything signed by them that arrived after
	// that time, and keeps everything earlier, including links and pins.
	StolenAt time.Time
	// KeepsTeamChanges makes StolenAt apply only at the plane, because the team's changes cannot be reverted by time.
	KeepsTeamChanges bool
	// MayBeDone says that the caller expects that the keys may be gone already, as when it continues the response to a theft.
	MayBeDone bool
}

// NextList returns the member list after the removal, and the fingerprints of the removed keys. It returns no
// fingerprints if the keys were already removed.
func (r *Removal) NextList(v *teamdir.View, now time.Time) (list teamdir.List, keys []string, err error) {
	keys = r.keysToRemove(v)
	switch {
	case len(keys) > 0:
	case len(r.AlreadyRemovedKeys(v)) > 0:
		return list, nil, nil
	case r.Fingerprint != "":
		return list, nil, fault.New(fault.NotFound, wire.CodeNotFound, "%s has no key %s", r.MemberName, r.Fingerprint).
			WithSteps(remedy.Inspect("to list the keys", "team", "status"))
	default:
		return list, nil, errNoMember(&v.MemberList.Roster, r.MemberName)
	}

	list = v.MemberList.Clone()
	member := list.Member(r.MemberName)
	list.ReturnedFingerprints = slices.DeleteFunc(list.ReturnedFingerprints, func(fingerprint string) bool { return slices.Contains(keys, fingerprint) })
	for _, fingerprint := range keys {
		member.Keys = slices.DeleteFunc(member.Keys, matchesKeyLine(fingerprint))
		list.FormerKeys = append(list.FormerKeys, teamlist.FormerKey{MemberName: r.MemberName, Fingerprint: fingerprint,
			RemovedAt: now.UTC().Truncate(time.Millisecond)})
	}

	list.Members = slices.DeleteFunc(list.Members, func(m teamlist.Member) bool { return len(m.Keys) == 0 })
	if r.Fingerprint != "" && list.Member(r.MemberName) == nil {
		return list, nil, fault.New(fault.Refused, wire.CodeConflict, "%s would have no keys left", r.MemberName).
			WithSteps(
				remedy.Fix("first add the key that you want to keep", "team", "add", r.MemberName, "--key", "FILE").WithPlaceholder(),
				remedy.Remove("or remove the member", "team", "rm", r.MemberName).
					Destroying("that member's access"),
			)
	}

	return list, keys, nil
}

// keysToRemove returns the fingerprints to remove. A key that was added with a removed key goes too, because an attacker may have
// added it.
func (r *Removal) keysToRemove(v *teamdir.View) (keys []string) {
	for _, person := range v.People {
		for _, key := range person.Keys {
			chosen := r.Fingerprint == "" || key.Fingerprint == r.Fingerprint || slices.Contains(keys, key.AddedWithFingerprint)
			if person.Name == r.MemberName && chosen {
				keys = append(keys, key.Fingerprint)
			}
		}
	}
	return keys
}

// AlreadyRemovedKeys returns all of the member's keys that have been removed from the team. If r.Fingerprint is set and that
// key has not been removed, it returns nil.
func (r *Removal) AlreadyRemovedKeys(v *teamdir.View) (keys []string) {
	for _, f := range v.MemberList.FormerKeys {
		if f.MemberName == r.MemberName {
			keys = append(keys, f.Fingerprint)
		}
	}
	if r.Fingerprint != "" && !slices.Contains(keys, r.Fingerprint) {
		return nil
	}
	return keys
}

// LastRemovedKeys is like AlreadyRemovedKeys, but returns only the keys that this removal took out. The member's earlier keys may
// have been removed because they were stolen, so the caller must not adopt the release versions that those keys
// published.
func (r *Removal) LastRemovedKeys(v *teamdir.View) (keys []string) {
	var at time.Time
	for _, f := range v.MemberList.FormerKeys {
		isChosenKey := r.Fingerprint == "" || f.Fingerprint == r.Fingerprint
		if f.MemberName == r.MemberName && isChosenKey {
			at = f.RemovedAt
		}
	}

	for _, f := range v.MemberList.FormerKeys {
		if f.MemberName == r.MemberName && f.RemovedAt.Equal(at) {
			keys = append(keys, f.Fingerprint)
		}
	}

	return keys
}
