package team

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/text/printable"
)

// FollowUps says where removed keys still work. It never truncates the lists of machines, because the user could then wrongly think
// that the removal is finished.
func (a StaleAccess) FollowUps() (tasks FollowUps) {
	for _, key := range a.FormerKeys {
		tasks = append(tasks, key.followUps()...)
	}

	for _, key := range a.UnappliedRestrictedKeys {
		tasks = append(tasks, FollowUpf(AccessRemains, "%s's restricted key %s still has full access to: %s",
			key.Person, key.Fingerprint, strings.Join(key.UnrestrictedMachines, ", ")))
	}
	if len(a.UnappliedRestrictedKeys) > 0 {
		tasks[len(tasks)-1].Details = []string{"machines apply the limits at their next check-in; if the member list is not queued for them, run: fleet team sync"}
	}

	for _, key := range a.UnexplainedSigners {
		tasks = append(tasks, FollowUpf(AccessRemains, "the signer %s is not in the member list, but is accepted by: %s",
			key.Fingerprint, strings.Join(key.Machines, ", ")))
	}
	if len(a.UnexplainedSigners) > 0 {
		first := printable.ShellCommand(a.UnexplainedSigners[0].Fingerprint)
		tasks[len(tasks)-1].Details = []string{"remove such signers with fleet team sync --exact, or keep one: fleet team sync --keep " + first}
	}

	if len(a.OtherSideMachines) > 0 {
		tasks.Add(FollowUpf(AccessRemains, "these machines have a later member list, are on another side of a fork, or are in another team: %s",
			strings.Join(a.OtherSideMachines, ", ")).
			WithDetails("update your copy of the directory; for a fork, run: fleet team merge",
				"if that list was lost in a restore, do not merge; the administrator who signed it must run: fleet team save --all"))
	}
	if len(a.OlderAgentMachines) > 0 {
		tasks.Add(FollowUpf(AccessRemains, "the agents on these machines are too old to verify member lists: %s", strings.Join(a.OlderAgentMachines, ", ")).
			WithDetails("run fleet update for them, and then: fleet team sync"))
	}

	awaitsList := func(key LingeringKey) bool {
		return len(key.StillAcceptedBy)+len(key.MaybeAcceptedBy) > 0 || key.DepotUnconfirmed
	}
	if slices.ContainsFunc(a.FormerKeys, awaitsList) {
		tasks.Add(FollowUpf(AccessRemains, "Absent machines get the member list when they return. If no such order is waiting, or to update the depot, run").
			WithCommand("fleet team sync"))
	}
	return tasks
}

func (key LingeringKey) followUps() (tasks FollowUps) {
	keep := "fleet team sync --keep " + key.Fingerprint
	problem := func(text string) FollowUp {
		return FollowUpf(AccessRemains, "%s's key %s %s", key.Person, key.Fingerprint, text)
	}

	if len(key.StillAcceptedBy) > 0 {
		tasks.Add(problem("is still accepted by: " + strings.Join(key.StillAcceptedBy, ", ")))
	}
	if len(key.MaybeAcceptedBy) > 0 {
		tasks.Add(problem("may be accepted by (no report since its removal): " + strings.Join(key.MaybeAcceptedBy, ", ")))
	}
	if len(key.MachinesWithSSHLogins) > 0 {
		tasks.Add(problem("is in authorized_keys of: " + strings.Join(key.MachinesWithSSHLogins, ", ")).
			WithDetails("remove it with fleet team sync --authorized-keys, or keep it: " + keep))
	}

	if key.InDepotSigners {
		tasks.Add(problem("is in the depot's --signers").
			WithDetails("remove it from that file (for the service, /etc/fleet-depot/signers), or keep it: " + keep))
	}
	if key.DepotUnconfirmed {
		tasks.Add(problem("may be accepted by the depot"))
	}

	if key.HasWorkingToken {
		tasks.Add(FollowUpf(AccessRemains, "the token %s still works; if %[1]s has it, run", key.Person).
			WithCommand(printable.ShellCommand("fleet", "token", "rm", key.Person)).WithDetails("otherwise: " + keep))
	}

	switch {
	case key.PlaneUser == key.Person && key.HolderStillMember:
		tasks.Add(problem("can still log in to the plane; run").
			WithCommand(printable.ShellCommand("fleet", "team", "rm", key.Person, "--key", key.Fingerprint)))
	case key.IsOnlyOwner:
		tasks.Add(problem("can still log in to the plane, as its only owner; as root on the plane's host, run:").
			WithDetails("runuser -u fleet -- planed recover-owner --data /var/lib/fleet --owner " + printable.ShellCommand(key.PlaneUser) + " --lock-others"))
	case key.PlaneUser != "":
		tasks.Add(problem("can still log in to the plane; as an owner, run").WithCommand(printable.ShellCommand("fleet", "person", "lock", key.PlaneUser)))
	}
	return tasks
}
