package team

import (
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Addition describes a fleet team add: it adds a new member, or gives an existing member more keys or a different role.
type Addition struct {
	MemberName string
	Admin      bool
	AdminSet   bool // whether to apply Admin; if false, the role is unchanged
}

// NextList returns the member list with the addition applied and these keys added.
func (a Addition) NextList(v *teamdir.View, keys []wire.Signer) (teamdir.List, error) {
	list := v.MemberList.Clone()
	if list.Member(a.MemberName) == nil {
		if len(keys) == 0 {
			return list, errNoMember(&v.MemberList.Roster, a.MemberName)
		}
		list.Members = append(list.Members, teamlist.Member{Name: a.MemberName})
	}

	member := list.Member(a.MemberName)
	if a.AdminSet {
		member.Admin = a.Admin
	}

	for _, key := range keys {
		if holder, _ := v.KeyHolder(key.Fingerprint); holder != nil && holder.Name != a.MemberName {
			return list, fault.New(fault.Refused, wire.CodeConflict, "the key %s belongs to %s", key.Fingerprint, holder.Name)
		}
		if list.IsFormerKey(key.Fingerprint) && !slices.Contains(list.ReturnedFingerprints, key.Fingerprint) {
			list.ReturnedFingerprints = append(list.ReturnedFingerprints, key.Fingerprint)
		}

		list.FormerKeys = slices.DeleteFunc(list.FormerKeys, func(f teamlist.FormerKey) bool { return f.Fingerprint == key.Fingerprint })
		line := teamdir.FormatKeyLine(key, a.MemberName)
		if i := slices.IndexFunc(member.Keys, matchesKeyLine(key.Fingerprint)); i >= 0 {
			member.Keys[i] = line
		} else {
			member.Keys = append(member.Keys, line)
		}
	}

	return list, nil
}

// WithCurrentLimits implements --keep-limits. It returns the named keys with the limits that the member currently has,
// or all of the member's keys if none is named. A key that is already in the member list can be named by its
// fingerprint alone. A new key copies the limits of the member's other keys.
func (a Addition) WithCurrentLimits(roster *teamlist.Roster, named []wire.Signer) (keys []wire.Signer, _ error) {
	listed := ListedKeys(roster, a.MemberName)
	if len(listed) == 0 {
		return nil, errNoMember(roster, a.MemberName)
	}

	rightsDiffer := slices.ContainsFunc(listed, func(key teamlist.Key) bool { return !key.SameRights(listed[0].Signer) })
	listKeys := remedy.Inspect("to list the keys", "team", "status")
	if len(named) == 0 {
		if rightsDiffer {
			return nil, fault.Usagef("--key is required because the keys of %s have different permissions", a.MemberName).WithSteps(listKeys)
		}
		for _, key := range listed {
			keys = append(keys, key.Signer)
		}
	}

	for _, key := range named {
		present, isListed := teamlist.FindKey(listed, key.Fingerprint)
		switch {
		case !isFull(key):
			return nil, fault.Usagef("cannot use --keep-limits: key %s specifies its own limits", key.Fingerprint)
		case isListed:
			key = present.Signer
		case key.PublicKey == "":
			return nil, fault.Usagef("the member list has no key %s for %s", key.Fingerprint, a.MemberName).WithSteps(listKeys)
		case rightsDiffer:
			return nil, fault.Usagef("the keys of %s have different permissions, so fleet cannot tell which to copy to the new key", a.MemberName).
				WithSteps(remedy.Fix("omit --keep-limits and specify all of the new key's limits"), listKeys)
		default:
			key.OrdersOnly = listed[0].OrdersOnly
			key.Limits = listed[0].Limits
		}

		keys = append(keys, key)
	}

	return keys, nil
}

// warnAtPercent is how full, in percent of a size limit, a team must be before CheckListSize warns.
const warnAtPercent = 75

// CheckListSize returns a warning if the next member list brings the team close to a size limit, and an error if it exceeds
// one. A list that grants nothing new always passes, so that keys can be removed from a full team.
func CheckListSize(size teamlist.Size, was, next *teamlist.Roster) (warning string, err error) {
	if size.PercentOfNearestLimit() < warnAtPercent || next.GrantsNoMoreThan(was) {
		return "", nil
	}

	usage := fmt.Sprintf("%d member lists (limit %d) totaling %.1f MiB (limit %d MiB), and its members take up %d KiB (limit %d KiB)",
		size.ListCount, teamlist.MaxTeamLists, float64(size.AllListsBytes)/(1<<20), teamlist.MaxTeamBytes>>20,
		size.RosterBytes>>10, teamlist.MaxRosterBytes>>10)
	if size.PercentOfNearestLimit() <= 100 {
		return "the team has " + usage + "; once a limit is reached, you can only remove or restrict keys", nil
	}

	hint := "to start a new team, run fleet team forget --keep-machines, fleet team init with a new directory, fleet team add for each member, and fleet team sync --take-over"
	if size.RosterBytes > teamlist.MaxRosterBytes {
		hint = "remove members with fleet team rm, or replace RSA keys with Ed25519 keys"
	}

	return "", fault.New(fault.Refused, "team_too_large", "the team would have %s", usage).WithSteps(remedy.Fix(hint))
}

// matchesKeyLine returns a function that reports whether a line has the key with this fingerprint.
func matchesKeyLine(fingerprint string) func(line string) bool {
	return func(line string) bool {
		key, _ := teamdir.ParseKey(line)
		return key.Fingerprint == fingerprint
	}
}

func errNoMember(roster *teamlist.Roster, name string) error {
	var members []string
	for _, member := range roster.Members {
		members = append(members, member.Name)
	}
	return fault.New(fault.NotFound, wire.CodeNotFound, "the team has no member %q; its members are %s", name, phrase.JoinNamesTruncated(members)).
		WithSteps(remedy.Inspect("to list their keys", "team", "status"))
}
