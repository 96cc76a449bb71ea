package team

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

// leaver describes a member as they were before a removal.
type leaver struct {
	name        string
	wasAdmin    bool
	wasConfined bool // all of their keys were limited to specific work
}

func leaverOf(v *teamdir.View, name string) leaver {
	return leaver{name: name, wasAdmin: isAdmin(v, name), wasConfined: hasOnlyLimitedKeys(v, name)}
}

// disconnectScript kills the SSH logins to the agent's account, which all the team's keys share. It leaves personal
// accounts alone, because the gateway checks sudo again for those.
//
// sshd adds "@" to a connection's process title once it has a session, so the pattern matches both forms. fleet's own
// sessions survive the disconnect.
const disconnectScript = `pkill -f "^sshd.*: $(id -un)(@| *$)"; [ $? -le 1 ]`

// hasOnlyLimitedKeys reports whether the member has keys, and all of them are limited to specific work.
func hasOnlyLimitedKeys(v *teamdir.View, name string) bool {
	confined := false
	for _, key := range v.MemberList.Keys() {
		if holder, _ := v.KeyHolder(key.Fingerprint); holder != nil && holder.Name == name {
			if confined = key.HasAllowlist(); !confined {
				break
			}
		}
	}
	return confined
}

// followUps lists the access that fleet cannot revoke.
func (l leaver) followUps(p *localstate.Plane, isDistrusted bool) (tasks team.FollowUps) {
	v := p.Team()
	if commit := strings.TrimSpace(commitReminder(v)); commit != "" {
		tasks.Add(team.FollowUpf(team.AccessRemains, "%s", commit))
	}
	if s := v.Settings; s != nil && s.Depot != nil && s.Depot.Bucket != "" {
		tasks.Add(team.FollowUpf(team.AccessRemains, "Revoke %s's credentials for the bucket %s yourself.", l.name, s.Depot.Bucket))
	}

	if l.wasConfined {
		return append(tasks, team.FollowUpf(team.Routine, "Review what %s's commands changed on the machines, because fleet does not undo it.", l.name))
	}

	if slices.ContainsFunc(planeops.LinksOrNil(p), localstate.Link.UsesSudo) { // personal accounts, where the agent runs as root
		tasks.Add(team.FollowUpf(team.AccessRemains,
			"Remove %s's accounts or sudo rules on the servers. Until then, %[1]s may still have root access there, including through fleet.", l.name))
	}
	tasks.Add(
		team.FollowUpf(team.AccessRemains, "Close the SSH logins to shared accounts, including %s's:", l.name).
			WithDetails("fleet run --all -- sh -c "+command.Quote(disconnectScript)),
		team.FollowUpf(team.AccessRemains, "Look for %s's shells, which are still running", l.name).WithCommand("fleet sessions --all --running"),
		team.FollowUpf(team.AccessRemains,
			"Change the secrets that %s knew. Look for accounts, programs and keys in authorized_keys that %[1]s may have left on the machines.", l.name),
	)

	if isDistrusted {
		entries, _ := p.TeamEntries().All() // the removal has read them
		tasks.Add(frozenMachineFollowUps(entries)...)
	}
	return tasks
}

// frozenMachineFollowUps names the commands for the machines that a version with new secrets would skip.
func frozenMachineFollowUps(entries []localstate.TeamEntry) (tasks team.FollowUps) {
	for _, e := range entries {
		for _, release := range releasestate.FrozenReleases(e.Labels) {
			if release == "all" {
				release = "RELEASE"
			}
			keep := command.Quote("fleet", "release", "keep", release)
			install := command.Quote("fleet", "release", "sync", release, "--again", e.Name, "--each", "DIR")
			tasks = append(tasks, team.FollowUpf(team.AccessRemains, "%s is frozen, so it keeps its old secrets. Once you have checked its version, run", e.Name).
				WithCommand(keep+" && "+install))
		}
	}
	return tasks
}
