package team

import (
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// printStaleAccess prints where removed keys still work. It never truncates the lists of machines, because the user could
// then wrongly think that the removal is finished.
func printStaleAccess(out *command.Text, staleAccess team.StaleAccess) {
	keys := staleAccess.FormerKeys
	for _, key := range keys {
		if len(key.StillAcceptedBy) > 0 {
			out.Printf("%s's key %s is still accepted by: %s\n", key.Person, key.Fingerprint, strings.Join(key.StillAcceptedBy, ", "))
		}
		if len(key.MaybeAcceptedBy) > 0 {
			out.Printf("%s's key %s may be accepted by (no report since its removal): %s\n", key.Person, key.Fingerprint, strings.Join(key.MaybeAcceptedBy, ", "))
		}

		if len(key.MachinesWithSSHLogins) > 0 {
			out.Printf("%s's key %s is in authorized_keys of: %s\n", key.Person, key.Fingerprint, strings.Join(key.MachinesWithSSHLogins, ", "))
			out.Printf("  remove it with fleet team sync --authorized-keys, or keep it: fleet team sync --keep %s\n", key.Fingerprint)
		}

		if key.InDepotSigners {
			out.Printf("%s's key %s is in the depot's --signers\n", key.Person, key.Fingerprint)
			out.Printf("  remove it from that file (for the service, /etc/fleet-depot/signers), or keep it: fleet team sync --keep %s\n", key.Fingerprint)
		}

		if key.DepotUnconfirmed {
			out.Printf("%s's key %s may be accepted by the depot\n", key.Person, key.Fingerprint)
		}

		if key.HasWorkingToken {
			out.Printf("the token %s still works; if %[1]s has it, run: fleet token rm %s\n", key.Person, command.Quote(key.Person))
			out.Printf("  otherwise: fleet team sync --keep %s\n", key.Fingerprint)
		}

		switch {
		case key.PlaneUser == key.Person && key.HolderStillMember:
			out.Printf("%s's key %s can still log in to the plane; run: fleet team rm %s\n",
				key.Person, key.Fingerprint, command.Quote(key.Person, "--key", key.Fingerprint))
		case key.IsOnlyOwner:
			out.Printf("%s's key %s can still log in to the plane, as its only owner; as root on the plane's host, run:\n", key.Person, key.Fingerprint)
			out.Printf("  runuser -u fleet -- planed recover-owner --data /var/lib/fleet --owner %s --lock-others\n", command.Quote(key.PlaneUser))
		case key.PlaneUser != "":
			out.Printf("%s's key %s can still log in to the plane; as an owner, run: fleet person lock %s\n",
				key.Person, key.Fingerprint, command.Quote(key.PlaneUser))
		}
	}

	printUnenforcedLimits(out, staleAccess.UnappliedRestrictedKeys)
	for _, key := range staleAccess.UnexplainedSigners {
		out.Printf("the signer %s is not in the member list, but is accepted by: %s\n", key.Fingerprint, strings.Join(key.Machines, ", "))
	}

	if len(staleAccess.UnexplainedSigners) > 0 {
		out.Printf("  remove such signers with fleet team sync --exact, or keep one: fleet team sync --keep %s\n",
			command.Quote(staleAccess.UnexplainedSigners[0].Fingerprint))
	}

	if len(staleAccess.OtherSideMachines) > 0 {
		out.Printf("these machines have a later member list, are on another side of a fork, or are in another team: %s\n",
			strings.Join(staleAccess.OtherSideMachines, ", "))
		out.Printf("  update your copy of the directory; for a fork, run: fleet team merge\n")
		out.Printf("  if that list was lost in a restore, do not merge; the administrator who signed it must run: fleet team save --all\n")
	}

	if len(staleAccess.OlderAgentMachines) > 0 {
		out.Printf("the agents on these machines are too old to verify member lists: %s\n", strings.Join(staleAccess.OlderAgentMachines, ", "))
		out.Printf("  run fleet update for them, and then: fleet team sync\n")
	}

	if slices.ContainsFunc(keys, func(key team.LingeringKey) bool {
		return len(key.StillAcceptedBy)+len(key.MaybeAcceptedBy) > 0 || key.DepotUnconfirmed
	}) {
		out.Printf("Absent machines get the member list when they return. If no such order is waiting, or to update the depot, run: fleet team sync\n")
	}
}

func printUnenforcedLimits(out *command.Text, keys []team.UnappliedRestriction) {
	for _, key := range keys {
		out.Printf("%s's restricted key %s still has full access to: %s\n", key.Person, key.Fingerprint, strings.Join(key.UnrestrictedMachines, ", "))
	}
	if len(keys) > 0 {
		out.Printf("  machines apply the limits at their next check-in; if the member list is not queued for them, run: fleet team sync\n")
	}
}

// findStaleAccess asks the plane and the built-in depot where removed keys still work.
func findStaleAccess(ctx context.Context, c *factory.Call, p *localstate.Plane) (r team.StaleAccess, err error) {
	if !team.NeedsStaleAccessCheck(p.Team()) {
		return r, nil
	}

	_, client, err := c.Factory.ConnectPlane()
	if err == nil {
		r, err = team.FindStaleAccess(ctx, factory.TeamDeps(c, p, ""), client)
	}

	switch {
	case len(p.Team().MemberList.FormerKeys) == 0:
		return r, nil // no removal waits for an answer
	case err != nil:
		return team.StaleAccess{}, err
	}

	r.FormerKeys = team.AddDepotLingeringKeys(ctx, factory.TeamDeps(c, p, ""), r.FormerKeys)
	return r, nil
}
