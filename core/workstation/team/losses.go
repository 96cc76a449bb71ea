package team

import (
	"maps"
	"slices"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Losses is what a revert takes from the team, although it may have been honest work.
type Losses struct {
	// RestoreCommands give back the rights that a stolen key removed or restricted.
	RestoreCommands []string       `json:"restore,omitempty"`
	Keys            []LostKey      `json:"keys,omitempty"`
	Machines        []MachineClaim `json:"machines,omitempty"`
	// Plugins has the KIND-NAME of each plugin that a stolen key pinned or unpinned after the theft.
	Plugins []string `json:"plugins,omitempty"`
}

// LostKey is another member's key that leaves the team because a stolen key added it.
type LostKey struct {
	Member   string `json:"member"`
	Key      string `json:"key"`       // a fingerprint
	AddAgain string `json:"add_again"` // the command that gives it the same rights
}

func lostKeys(v *teamdir.View, leaving []AddedKey, victim string) (lost []LostKey) {
	listed := v.MemberList.Keys()
	for _, added := range leaving {
		if key, found := teamlist.FindKey(listed, added.Key); found && added.Member != victim {
			lost = append(lost, LostKey{Member: added.Member, Key: added.Key, AddAgain: restoreCommands([]teamlist.Key{key})[0]})
		}
	}
	return lost
}

// Add adds the losses that l does not have yet.
func (l *Losses) Add(more Losses) {
	for _, lost := range more.Keys {
		if !slices.ContainsFunc(l.Keys, func(k LostKey) bool { return k.Key == lost.Key }) {
			l.Keys = append(l.Keys, lost)
		}
	}
	for _, claim := range more.Machines {
		if i := slices.IndexFunc(l.Machines, func(c MachineClaim) bool { return c.ID == claim.ID }); i < 0 {
			l.Machines = append(l.Machines, claim)
		} else if claim.HasReplacedKey { // the thief can act between two runs
			l.Machines[i].HasReplacedKey = true
		}
	}
	l.Plugins = slices.Compact(slices.Sorted(slices.Values(slices.Concat(l.Plugins, more.Plugins))))
	for _, line := range more.RestoreCommands {
		if !slices.Contains(l.RestoreCommands, line) {
			l.RestoreCommands = append(l.RestoreCommands, line)
		}
	}
}

// FollowUps returns the tasks that recover the losses from the theft of a member's keys. For the machines, see QuarantineFollowUps.
func (l Losses) FollowUps(v *teamdir.View, member string) (tasks FollowUps) {
	removed := FollowUpf(Broken, "These keys were removed too, and may be the thief's. Add one again only after its owner has confirmed the fingerprint:")
	for _, lost := range l.Keys {
		if holder, _ := v.KeyHolder(lost.Key); holder == nil {
			removed = removed.WithDetails(lost.Member+", "+lost.Key, "  "+lost.AddAgain)
		}
	}
	if len(removed.Details) > 0 {
		tasks.Add(removed)
	}

	if len(l.RestoreCommands) > 0 {
		tasks.Add(FollowUpf(Broken, "%s's key removed or restricted these members. To undo that, only if the thief did it, run:", member).
			WithDetails(l.RestoreCommands...))
	}

	tasks.Add(revertedPluginFollowUps(v, l.Plugins)...)
	return tasks
}

// restoreCommands returns, for each member, the command that gives the keys their earlier rights. A key's line has its limits.
func restoreCommands(keys []teamlist.Key) (lines []string) {
	byMember := map[string][]teamlist.Key{}
	for _, key := range keys {
		byMember[key.Comment] = append(byMember[key.Comment], key)
	}

	for _, name := range slices.Sorted(maps.Keys(byMember)) {
		printKeys := []string{"printf", `%s\n`}
		for _, key := range byMember[name] {
			printKeys = append(printKeys, key.SignerFileLine())
		}

		add := []string{"fleet", "team", "add", name, "--key", "/dev/stdin", "--invite", UnusedInviteFileName(name)}
		if slices.ContainsFunc(byMember[name], func(key teamlist.Key) bool { return key.Admin }) {
			add = append(add, "--admin")
		}
		lines = append(lines, printable.ShellCommand(printKeys...)+" | "+printable.ShellCommand(add...))
	}
	return lines
}
