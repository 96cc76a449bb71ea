package team

import (
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Addition gives a member further keys or another role. A member who is new joins the team.
type Addition struct {
	Name     string
	Admin    bool
	AdminSet bool // Admin counts
}

// NextList returns the list after the addition of these keys.
func (a Addition) NextList(v *teamdir.View, keys []wire.Signer) (teamdir.List, error) {
	list := v.List.Clone()
	if list.Member(a.Name) == nil {
		if len(keys) == 0 {
			return list, noMember(a.Name)
		}
		list.Members = append(list.Members, teamlist.Member{Name: a.Name})
	}
	member := list.Member(a.Name)
	if a.AdminSet {
		member.Admin = a.Admin
	}
	for _, key := range keys {
		if holder, _ := v.Holder(key.Fingerprint); holder != nil && holder.Name != a.Name {
			return list, fault.New(fault.Refused, wire.CodeConflict, "the key %s belongs to %s", key.Fingerprint, holder.Name)
		}
		if list.IsFormer(key.Fingerprint) && !slices.Contains(list.Returned, key.Fingerprint) {
			list.Returned = append(list.Returned, key.Fingerprint)
		}
		list.Former = slices.DeleteFunc(list.Former, func(f teamlist.Former) bool { return f.Fingerprint == key.Fingerprint })
		line := teamdir.KeyLine(key, a.Name)
		if i := slices.IndexFunc(member.Keys, isLineOf(key.Fingerprint)); i >= 0 {
			member.Keys[i] = line
		} else {
			member.Keys = append(member.Keys, line)
		}
	}
	return list, nil
}

// warnAtPercent is the share of a limit from which an addition warns.
const warnAtPercent = 75

// CheckSize returns a warning or an error if the next list takes the team near or past a limit. A list that gives no
// right always passes.
func CheckSize(size teamlist.Size, was, next *teamlist.Roster) (warning string, err error) {
	if size.Percent() < warnAtPercent || next.Within(was) {
		return "", nil
	}
	usage := fmt.Sprintf("%d lists (limit %d) with %.1f MiB (limit %d MiB), and its members have %d KiB (limit %d KiB)",
		size.TeamLists, teamlist.MaxTeamLists, float64(size.TeamBytes)/(1<<20), teamlist.MaxTeamBytes>>20, size.RosterBytes>>10, teamlist.MaxRosterBytes>>10)
	if size.Percent() <= 100 {
		return "the team has " + usage + "; at a limit, you can only remove and narrow keys", nil
	}
	hint := "to start a new team, run fleet team forget --keep-machines, fleet team init with a new directory, and fleet team sync --take-over"
	if size.RosterBytes > teamlist.MaxRosterBytes {
		hint = "remove members with fleet team rm, or replace RSA keys with Ed25519 keys"
	}
	return "", fault.New(fault.Refused, "team_too_large", "the team would have %s", usage).WithSteps(remedy.Fix(hint))
}

// isLineOf returns a function that reports whether a line has the key with this fingerprint.
func isLineOf(fingerprint string) func(line string) bool {
	return func(line string) bool {
		key, _ := teamdir.ParseKey(line)
		return key.Fingerprint == fingerprint
	}
}

func noMember(name string) error {
	return fault.New(fault.NotFound, wire.CodeNotFound, "the team has no member %q", name).WithSteps(remedy.Look("to list the members", "team", "status"))
}
