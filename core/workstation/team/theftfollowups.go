package team

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/teamdir"
)

// ServerFollowUps returns the ways into the server that fleet cannot rule out. hasServer is true if it has removed the keys there.
func (t *Theft) ServerFollowUps(hasServer bool) (tasks FollowUps) {
	const replaceKeys = "fleet setup USER@HOST --new-keys"
	if hasServer {
		tasks.Add(FollowUpf(AccessRemains, "If the laptop had any other login to the server, such as a provider's key, remove it, and run").
			WithCommand(replaceKeys))
	} else {
		tasks.Add(FollowUpf(AccessRemains, "If the laptop could log in to the server, or had its keys or a backup, run this again with --server USER@HOST."))
	}

	unknown := FollowUpf(AccessRemains, "If the server's authorized_keys contains one of these, and you do not know its owner, remove it, and run").
		WithCommand(replaceKeys)
	for _, added := range t.AddedKeys {
		unknown = unknown.WithDetails(added.Member + "'s key " + added.Key)
	}
	if len(t.AddedKeys) > 0 {
		tasks.Add(unknown)
	}
	return tasks
}

// FollowUps returns the tasks that a theft leaves in the team. v is the team as it is now.
func (t *Theft) FollowUps(v *teamdir.View) (tasks FollowUps) {
	if t.HasNoHistory {
		tasks.Add(FollowUpf(AccessRemains, "fleet cannot tell what the thief changed in the team, so review every member").WithCommand("fleet team status"))
	}
	if t.HasNoHistory && t.WasAdmin && len(v.PluginPins()) > 0 {
		tasks.Add(FollowUpf(AccessRemains, "Plugin pins also remain, so compare their digests with the vendors' files").WithCommand("fleet plugin ls --json"))
	}

	others := slices.DeleteFunc(slices.Clone(t.OthersAdded), func(name string) bool { return v.MemberList.Member(name) == nil })
	if len(others) > 0 {
		tasks.Add(FollowUpf(AccessRemains, "If the laptop had the private key of one of these, remove that member too: %s", strings.Join(others, ", ")))
	}

	tasks.Add(t.victimFollowUps(v)...)
	for _, job := range t.Jobs {
		tasks.Add(FollowUpf(Broken, "Unless you already have, make a new key where %s runs, and add it", job.Name).WithCommand(job.AddAgain))
	}

	losses := t.Losses // a job's key may have been on the laptop, so it must not come back
	losses.Keys = slices.DeleteFunc(slices.Clone(losses.Keys), func(lost LostKey) bool { return slices.Contains(t.LaptopKeys(), lost.Key) })
	tasks.Add(losses.FollowUps(v, t.Member)...)

	since := t.SinceFlagValue()
	return append(tasks,
		FollowUpf(AccessRemains, "Publish each release again with new secrets, because the laptop could read them").WithCommand("fleet release ls"),
		FollowUpf(AccessRemains, "Remove the keys from your other hosts, and delete the laptop if fleet ls shows it as a machine."),
		FollowUpf(Routine, "Review what happened").WithCommand("fleet audit --since "+since+"; fleet sessions --all --since "+since))
}

func (t *Theft) victimFollowUps(v *teamdir.View) FollowUps {
	if v.MemberList.Member(t.Member) != nil {
		return FollowUps{
			FollowUpf(AccessRemains, "%s is still a member. If another of their keys is stolen too, run this with --key; fleet team status lists them.", t.Member),
			FollowUpf(AccessRemains, "Revoke the tokens, invitations and unused admissions that %s had before", t.Member).
				WithCommand("fleet token ls; fleet person ls; fleet ls --presence never"),
		}
	}

	add := []string{"fleet", "team", "add", t.Member, "--key", "NEW.pub", "--invite", t.Member + ".invite"}
	if t.WasAdmin {
		add = append(add, "--admin")
	}
	return FollowUps{FollowUpf(Broken, "Add a new laptop").WithCommand(printable.ShellCommand(add...))}
}
