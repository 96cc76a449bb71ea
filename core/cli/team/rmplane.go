package team

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

// revokePlaneAccess revokes the member's access at the plane. It locks the member's user, or removes just the removed keys
// and any keys that they added. When a whole member is removed, it also revokes a job's token, an open invitation and
// unused admissions.
func (r *removal) revokePlaneAccess(ctx context.Context, c *factory.Call, p *localstate.Plane) error {
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	persons, err := client.Persons(ctx)
	if err != nil {
		return err
	}

	for _, person := range persons.Persons {
		end := r.removePlaneKeys
		if team.IsDepartedMember(p.Team(), r.MemberName, person) {
			end = r.lockPlaneUser
		}
		if err := end(ctx, c.Call, p, client, person); err != nil {
			return err
		}
	}

	if r.Fingerprint != "" {
		return nil
	}
	if len(r.lockedUsers) == 0 && !slices.ContainsFunc(persons.Persons, func(person wire.Person) bool { return person.Name == r.MemberName }) {
		return r.revokeInvitationAndToken(ctx, c.Call, client, persons.Invitations)
	}

	return r.revokeJobToken(ctx, c.Call, client, persons.Persons)
}

// revokeJobToken revokes the token that a colleague created for a removed job and named after it. It leaves a token that
// is named after a full member, because that token may serve another purpose; findStaleAccess reports it instead.
func (r *removal) revokeJobToken(ctx context.Context, c *command.Call, client *planeclient.Client, persons []wire.Person) error {
	isLockedJob := func(p wire.Person) bool { return slices.Contains(r.lockedUsers, p.Name) && p.Role == wire.RoleLimited }
	hasToken := func(p wire.Person) bool {
		return !slices.Contains(r.lockedUsers, p.Name) && slices.Contains(p.TokenNames, r.MemberName)
	}
	if slices.ContainsFunc(persons, isLockedJob) && slices.ContainsFunc(persons, hasToken) {
		return revokeToken(ctx, c, client, r.MemberName)
	}
	return nil
}

// revokeInvitationAndToken handles a member who never logged in. It revokes the invitation and the token that have the member's
// name.
func (r *removal) revokeInvitationAndToken(ctx context.Context, c *command.Call, client *planeclient.Client, invitations []wire.Invitation) error {
	isInvited := slices.ContainsFunc(invitations, func(i wire.Invitation) bool { return i.Name == r.MemberName })
	if isInvited {
		if _, err := client.RemovePerson(ctx, r.MemberName); err != nil {
			return err
		}
		c.Notef("revoked the invitation for %s at the plane", r.MemberName)
	}

	err := revokeToken(ctx, c, client, r.MemberName)
	if fault.CodeOf(err) != wire.CodeNotFound {
		return err
	}
	if !isInvited {
		r.followUps.Add(team.FollowUpf(team.AccessRemains,
			"the plane has no user or token named %s; if it is a job whose token has another name, revoke that token too", r.MemberName).
			WithCommand("fleet token ls"))
	}

	return nil
}

// lockPlaneUser locks a user at the plane, which revokes their logins, tokens and waiting orders. It then deletes their
// unused admissions.
func (r *removal) lockPlaneUser(ctx context.Context, c *command.Call, p *localstate.Plane, client *planeclient.Client, person wire.Person) error {
	did, err := client.LockPerson(ctx, person.Name)
	if err != nil {
		return fault.Of(err).WithSteps(remedy.Remove("as an owner of the plane, run", "person", "lock", person.Name).
			Destroying("that user's login sessions"))
	}

	r.lockedUsers = append(r.lockedUsers, person.Name)
	c.Notef("locked %s at the plane", person.Name)
	if len(did.RevokedTokens) > 0 {
		c.Notef("revoked the tokens of %s: %s", person.Name, strings.Join(did.RevokedTokens, ", "))
	}
	if did.CancelledOrders > 0 {
		c.Notef("cancelled %s of %s", phrase.CountWithNoun(did.CancelledOrders, "waiting order", "waiting orders"), person.Name)
	}

	return r.deleteUnusedAdmissions(ctx, c, p, client, person.Name)
}

// removePlaneKeys deletes the removed keys from a plane user who is not being locked, and reports the access that this user
// still has.
func (r *removal) removePlaneKeys(ctx context.Context, c *command.Call, p *localstate.Plane, client *planeclient.Client, person wire.Person) error {
	former := r.AlreadyRemovedKeys(p.Team())
	keys := slices.DeleteFunc(slices.Clone(person.Keys), func(key wire.PersonKey) bool { return !team.IsRevokedWith(p.Team(), key, former...) })
	for _, key := range keys {
		if _, err := client.RemovePersonKey(ctx, person.Name, key.Fingerprint); err != nil {
			return err
		}
		c.Notef("removed the key %s of %s at the plane", key.Fingerprint, person.Name)
	}

	if len(keys) > 0 && len(person.TokenNames) > 0 {
		r.followUps.Add(team.FollowUpf(team.AccessRemains, "%s still has these tokens, which fleet token rm revokes: %s",
			person.Name, strings.Join(person.TokenNames, ", ")))
	}
	if !team.MayBeDepartedMember(p.Team(), r.MemberName, person) {
		return nil
	}

	r.hasAmbiguousUser = true
	task := team.FollowUpf(team.AccessRemains, "the user %s was not locked at the plane, because no key identifies them as %s; if they are the same user, run",
		person.Name, r.MemberName).WithCommand(command.Quote("fleet", "person", "lock", person.Name))
	if len(keys) == 0 && len(person.Keys) > 0 {
		task = task.WithDetails("otherwise: fleet team sync --keep " + command.Quote(person.Keys[0].Fingerprint))
	}

	r.followUps.Add(task)
	return nil
}

// revokeToken deletes the token that has the name of a job.
func revokeToken(ctx context.Context, c *command.Call, client *planeclient.Client, name string) error {
	_, err := client.DeleteToken(ctx, name)
	if err == nil {
		c.Notef("revoked the token %s at the plane", name)
	}
	return err
}

// deleteUnusedAdmissions deletes the user's machines that were admitted but have not joined. Lock the user first, so that
// they cannot admit more.
func (r *removal) deleteUnusedAdmissions(ctx context.Context, c *command.Call, p *localstate.Plane, client *planeclient.Client, person string) error {
	var unused []wire.Machine
	_, err := client.EachMachine(ctx, wire.MachineFilter{Owner: person, Presence: wire.Never}, func(m wire.Machine, _ int) error {
		if m.Admission != nil {
			unused = append(unused, m)
		}
		return nil
	})
	if err != nil || len(unused) == 0 {
		return err
	}

	withdrawn := r.newMachineNotePrinter(c, "revoked the unused admission for %s")
	defer withdrawn.flush()

	for _, m := range unused {
		if _, err := client.Delete(ctx, m.ID); err != nil {
			return err
		}
		withdrawn.add(phrase.MachineNameOrID(m.Name, m.ID))
		if err := p.MachineKeys().ForgetDeletedMachines(ctx, m.ID); err != nil {
			return err
		}
	}

	// Save the deletions now. Otherwise the removal would wait for these machines to confirm it, because they are still
	// in the directory.
	text := *c
	text.JSON = false
	text.JSONLines = false
	return team.SavePendingChanges(ctx, factory.TeamDeps(factory.CallOf(&text), p, r.Sync.OrderOptions.SignKeyFile))
}

// resetPlaneLabels resets labels at the plane after --since discarded label changes from the team's entries. "before"
// holds the entries from before the removal.
func (r *removal) resetPlaneLabels(ctx context.Context, c *factory.Call, p *localstate.Plane, before []localstate.TeamEntry) {
	_, client, connectErr := c.Factory.ConnectPlane()
	restored := r.newMachineNotePrinter(c.Call, "restored the previous labels of %s at the plane")
	defer restored.flush()

	for _, was := range before {
		entry, err := p.TeamEntries().Get(was.ID)
		if err != nil || entry.ID == "" || maps.Equal(entry.LabelsForPlane(), was.LabelsForPlane()) {
			continue
		}

		if teamdir.IsQuarantined(entry.Labels) { // see quarantineAtPlane
			continue
		}

		dropped := team.NewLabelDispute(entry, was.LabelsForPlane())
		err = connectErr
		if err == nil {
			_, err = client.UpdateLabels(ctx, entry.ID, dropped.ResetPlaneRequest())
		}
		if err == nil {
			restored.add(dropped.MachineName)
			continue
		}

		r.followUps.Add(team.FollowUpf(team.Broken, "warning: the plane may still have the dropped labels of %s; run", dropped.MachineName).
			WithCommand(dropped.AcceptEntryCommand()))
		if fault.Of(err).ExitStatus == fault.Unreachable {
			connectErr = err // further attempts would only wait
		}
	}
}

// signerReportsTimeout is how long fleet waits for the reports of machines that have just changed their signers.
const signerReportsTimeout = 20 * time.Second

// reportPollDelay is the time between two requests for those reports.
const reportPollDelay = 500 * time.Millisecond

// findStaleAccessAfterSync returns where the removed keys are still accepted. Machines report their signers a few seconds after a
// change, so it first waits for reports from those that just received the member list.
func (r *removal) findStaleAccessAfterSync(ctx context.Context, c *factory.Call, p *localstate.Plane) (team.StaleAccess, error) {
	return r.pollStaleAccess(ctx, func() (team.StaleAccess, error) { return findStaleAccess(ctx, c, p) })
}

func (r *removal) pollStaleAccess(ctx context.Context, find func() (team.StaleAccess, error)) (team.StaleAccess, error) {
	end := time.Now().Add(signerReportsTimeout)
	for {
		staleAccess, err := find()
		if r.StolenAt.IsZero() { // otherwise the list can also have removed the users whom a thief had added
			staleAccess.FormerKeys = slices.DeleteFunc(staleAccess.FormerKeys, func(key team.LingeringKey) bool { return key.Person != r.MemberName })
		}
		if err != nil || !r.expectsSignerReport(staleAccess) {
			return staleAccess, err
		}
		if time.Now().After(end) || !backoff.Sleep(ctx, reportPollDelay) {
			return staleAccess, nil
		}
	}
}

// expectsSignerReport reports whether it is worth waiting, because a machine that just received the member list has not
// confirmed the removal yet.
//
// That includes a key that is still in authorized_keys. The agent reports the new list before the order edits that
// file, and the sync would have failed if the key had stayed.
func (r *removal) expectsSignerReport(staleAccess team.StaleAccess) bool {
	canConfirm := func(machine string) bool {
		return r.Sync.wasDelivered(machine) && !slices.Contains(staleAccess.OlderAgentMachines, machine)
	}
	return slices.ContainsFunc(staleAccess.FormerKeys, func(key team.LingeringKey) bool {
		return slices.ContainsFunc(slices.Concat(key.StillAcceptedBy, key.MachinesWithSSHLogins), r.Sync.wasDelivered) ||
			slices.ContainsFunc(key.MaybeAcceptedBy, canConfirm)
	})
}
