package team

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/teamdir"
)

// RestoreLeftovers lists what RepairRestoredPlane could not repair from the team's directory, and the user must review.
type RestoreLeftovers struct {
	// ForgottenMachines holds the machines that were admitted or joined after the backup was made.
	ForgottenMachines []teamdir.Machine
	// ForgottenImages names the images that were built after the backup, whose join tokens the restored plane does not know.
	ForgottenImages []string
	// UnlistedAccess holds the plane's logins and tokens that are outside the member list. They may have been revoked after
	// the backup, and the team has no record of that.
	UnlistedAccess []Access
	// MembersWithoutLogin has the members who cannot log in.
	MembersWithoutLogin []string
	// NonAdminOwners names the plane's owners who are not team administrators. They may have become owners only by using the
	// restored server's invitation.
	NonAdminOwners []string
}

// RestoreInfo describes the backup from which a server was restored.
type RestoreInfo struct {
	BackupAt time.Time
	// ListsAndKeysInBackup lists the member list digests and key fingerprints that the backup contained
	// (depot.RestoreState.SavedListsAndKeys). If it is empty, every key in the team is treated as added after the backup.
	ListsAndKeysInBackup []string
	// PlaneInUse is true if the restored plane is already back in use. Users may have changed it since, so RepairRestoredPlane then
	// revokes access but does not restore any.
	PlaneInUse      bool
	RepairingMember string // the member running RepairRestoredPlane, who is never demoted because RepairRestoredPlane needs an owner
}

// planeRepair is one run of RepairRestoredPlane.
type planeRepair struct {
	Deps
	client       *planeclient.Client
	accepted     *teamdir.AcceptedState
	teamMachines []teamdir.Machine
	RestoreInfo
	leftForReview RestoreLeftovers
}

// RepairRestoredPlane updates a plane that was restored from a backup, by replaying what the team has signed: removed and added
// members, deleted machines, names, labels and retired images.
//
// It only changes the plane and signs nothing, so the outdated backup cannot overwrite the team's state. It is safe to
// run again.
func RepairRestoredPlane(ctx context.Context, deps Deps, client *planeclient.Client, from RestoreInfo) (RestoreLeftovers, error) {
	editor, err := OpenEditor(ctx, deps)
	if err != nil {
		return RestoreLeftovers{}, err
	}

	u := &planeRepair{Deps: deps, client: client, accepted: editor.Accepted, RestoreInfo: from}
	err = editor.checkListUnambiguous()
	editor.Close()
	if err != nil {
		return RestoreLeftovers{}, err
	}

	if u.teamMachines, err = deps.Dirs.AcceptedTeamMachines(deps.Plane.Team()); err != nil {
		return RestoreLeftovers{}, err
	}

	for _, step := range []func(context.Context) error{u.replayRemovals, u.repairLogins, u.repairMachines, u.reconcileImages, u.findUnlistedAccess} {
		if err := step(ctx); err != nil {
			return RestoreLeftovers{}, err
		}
	}

	return u.leftForReview, nil
}

func (repair *planeRepair) readAccessRecords(ctx context.Context) (AccessRecords, error) {
	persons, err := repair.client.Persons(ctx)
	if err != nil {
		return AccessRecords{}, err
	}
	tokens, err := repair.client.Tokens(ctx)
	return AccessRecords{Persons: persons, Tokens: tokens.Tokens}, err
}

func (repair *planeRepair) replayRemovals(ctx context.Context) error {
	r, err := repair.readAccessRecords(ctx)
	if err != nil {
		return err
	}
	for _, person := range r.Persons.Persons {
		if err := repair.revoke(ctx, person.Name, planRevocations(repair.Plane.Team(), person, r.Tokens)); err != nil {
			return fmt.Errorf("cannot repeat a removal for %s: %w", person.Name, err)
		}
	}
	return nil
}

// revoke revokes the access that planRevocations listed for a plane user: it locks the user, or deletes their tokens and keys.
//
// The keys go last, so that an interrupted run can be repeated. planRevocations revokes all of a user's tokens when it finds
// that the user has a removed key. If the keys went first, a second run would find none, and leave the tokens working.
func (repair *planeRepair) revoke(ctx context.Context, person string, e revocations) error {
	if e.lockUser {
		if _, err := repair.client.LockPerson(ctx, person); err != nil {
			return err
		}
		repair.Notef("locked %s, who has left the team", person)
	}

	for _, token := range e.tokens {
		if _, err := repair.client.DeleteToken(ctx, token); err != nil {
			return err
		}
		repair.Notef("revoked the token %s of %s", token, person)
	}

	for _, key := range e.keys {
		if _, err := repair.client.RemovePersonKey(ctx, person, key); err != nil {
			return err
		}
		repair.Notef("removed the key %s of %s", key, person)
	}

	return nil
}

func (repair *planeRepair) repairLogins(ctx context.Context) error {
	inForce, err := repair.Plane.MemberLists().InForce()
	if inForce == nil {
		return err
	}

	lists := inForce.Lists()
	saved := slices.IndexFunc(lists, func(l *teamlist.SignedList) bool {
		return slices.Contains(repair.ListsAndKeysInBackup, string(l.Digest))
	})
	since := lists[max(saved, 0):]
	for _, member := range repair.Plane.Team().People {
		err := repair.repairLogin(ctx, member, changesSinceBackup{
			changed:  saved < 0 || memberDiffersAcross(member.Name, since),
			demoted:  member.Name != repair.RepairingMember && wasDemoted(member, since),
			promoted: saved >= 0 && wasPromoted(member, since),
		})
		if fault.CodeOf(err) == wire.CodeConflict { // a user must resolve the conflict, so warn and continue
			repair.Notef("fleet: warning: %s still has the login restored from the backup: %s\nhint: %s", member.Name, fault.Of(err).Msg, fault.Of(err).Hint)
		} else if err != nil {
			return fmt.Errorf("cannot restore the login for %s: %w", member.Name, err)
		}
	}

	return nil
}

// repairLogin repairs one member's login.
func (repair *planeRepair) repairLogin(ctx context.Context, member teamdir.Person, h changesSinceBackup) error {
	persons, err := repair.client.Persons(ctx)
	if err != nil {
		return err
	}

	person := planeUserOf(member, persons.Persons)
	hasNamesake := slices.ContainsFunc(persons.Persons, func(p wire.Person) bool { return p.Name == member.Name })
	wasLetIn := hasNamesake || len(member.ReaderAgeKeys) > 0 || slices.ContainsFunc(fingerprintsOf(member), repair.accepted.WasInvited)
	facts := loginFacts{changesSinceBackup: h, planeUser: person, wasGivenLogin: wasLetIn, planeInUse: repair.PlaneInUse}
	switch facts.chooseRepair() {
	case reportNoLogin:
		repair.leftForReview.MembersWithoutLogin = append(repair.leftForReview.MembersWithoutLogin, member.Name)
		return nil
	case leaveLoginUnchanged:
		return nil
	case addOwnKeys:
		return repair.registerAddedKeys(ctx, member, person.Name)
	}

	grant, err := PlanLoginGrant(repair.Plane.Team(), repair.teamMachines, member.Name, persons.Persons, h.demoted)
	if err != nil {
		return err
	}
	if grant.BecomesLimited && !h.demoted { // an owner may have given this limited key a wider login on purpose
		return nil
	}
	if person != nil {
		grant.Request = preserveOwnerRestrictions(grant.Request, *person, h.promoted, repair.mayRestoreKey)
	}

	if len(grant.Request.Keys) == 0 {
		return nil
	}
	if err := grant.apply(ctx, repair, repair.client); err != nil {
		return err
	}

	repair.Notef("%s logs in as %s, with %s from the member list",
		member.Name, grant.Request.Role, phrase.CountWithNoun(len(grant.Request.Keys), "key", "keys"))
	return repair.registerAddedKeys(ctx, member, grant.PlaneUser)
}

// mayRestoreKey reports whether RepairRestoredPlane may add a member's key to the plane, because the key joined the team after the
// backup. If an older key is missing from the plane, someone removed it deliberately. The same may be true of any key
// once the plane is back in use, so it then returns false.
func (repair *planeRepair) mayRestoreKey(fingerprint string) bool {
	return !repair.PlaneInUse && !slices.Contains(repair.ListsAndKeysInBackup, fingerprint)
}

// registerAddedKeys registers at the plane the keys that the member added with fleet team add-key after the backup.
func (repair *planeRepair) registerAddedKeys(ctx context.Context, member teamdir.Person, name string) error {
	person, err := repair.client.Person(ctx, name)
	if err != nil {
		return err
	}

	for _, key := range member.Keys {
		isAddedFullKey := key.AddedWithFingerprint != "" && !key.Limited
		if !isAddedFullKey || hasLoginKey(person, key.Fingerprint) || !repair.mayRestoreKey(key.Fingerprint) {
			continue
		}
		signer, err := teamlist.ParseSignerLine(key.SignerLine)
		if err != nil {
			return err
		}
		if _, err := repair.client.AddPersonKey(ctx, name, signer.PublicKey); err != nil {
			return err
		}
		repair.Notef("added the key %s of %s again", key.Fingerprint, name)
	}

	return nil
}

func (repair *planeRepair) repairMachines(ctx context.Context) error {
	list, err := repair.client.Machines(ctx, wire.MachineFilter{})
	if err != nil {
		return err
	}

	rows := map[string]wire.Machine{}
	for _, row := range list.Machines {
		rows[row.ID] = row
	}

	for _, entry := range repair.teamMachines {
		row, known := rows[entry.ID]
		joinedAfterBackup := row.Admission != nil && entry.AudienceKey != ""
		isForgotten := !known || joinedAfterBackup
		if !entry.Deleted && isForgotten {
			repair.leftForReview.ForgottenMachines = append(repair.leftForReview.ForgottenMachines, entry)
		}

		mayChange := !repair.PlaneInUse || entry.Deleted // once the plane is back in use, do not overwrite newer names and labels
		if !known || !mayChange {
			continue
		}

		if err := repair.repairMachine(ctx, entry, row); err != nil {
			return fmt.Errorf("cannot bring %s up to date: %w", entry.DisplayName(), err)
		}
	}

	return nil
}

func (repair *planeRepair) repairMachine(ctx context.Context, entry teamdir.Machine, row wire.Machine) error {
	was := phrase.MachineNameOrID(row.Name, row.ID)
	if entry.Deleted {
		if _, err := repair.client.Delete(ctx, entry.ID); err != nil {
			return err
		}
		repair.Notef("deleted %s again", was)
		return nil
	}

	if entry.Name != "" && entry.Name != row.Name {
		if _, err := repair.client.Rename(ctx, entry.ID, entry.Name); err != nil {
			return err
		}
		repair.Notef("renamed %s to %s", was, entry.Name)
	}

	if repair.accepted.Chain == nil {
		return nil
	}

	change := planLabelRepair(entry, row.Labels, repair.accepted.HasSignedLabelChange)
	if len(change.Set)+len(change.RemoveKeys) == 0 {
		return nil
	}

	if _, err := repair.client.UpdateLabels(ctx, entry.ID, change); err != nil {
		return err
	}

	repair.Notef("gave %s the team's labels", entry.DisplayName())
	return nil
}

func (repair *planeRepair) reconcileImages(ctx context.Context) error {
	tokens, err := repair.client.JoinTokens(ctx)
	if err != nil || repair.accepted.Chain == nil {
		return err
	}

	images := repair.accepted.Chain.Images
	for _, token := range tokens.Images {
		if !images[machinekey.Public(token.ImagePublicKey)].Retired {
			continue
		}
		if err := repair.client.RevokeImageToken(ctx, token.TokenDigest); err != nil {
			return err
		}
		repair.Notef("retired the image %s again", token.ImageName)
	}

	for _, image := range images {
		hasToken := slices.ContainsFunc(tokens.Images, func(t wire.ImageToken) bool { return t.ImagePublicKey == string(image.SigningKey) })
		if !image.Retired && !hasToken && image.MadeAt.Unix() >= repair.BackupAt.Unix() {
			repair.leftForReview.ForgottenImages = append(repair.leftForReview.ForgottenImages, image.Name)
		}
	}

	slices.Sort(repair.leftForReview.ForgottenImages)
	repair.leftForReview.ForgottenImages = slices.Compact(repair.leftForReview.ForgottenImages)
	return nil
}

func (repair *planeRepair) findUnlistedAccess(ctx context.Context) error {
	r, err := repair.readAccessRecords(ctx)
	repair.leftForReview.UnlistedAccess = unlistedPlaneAccess(repair.Plane.Team(), r, time.Now())
	for _, member := range repair.Plane.Team().People {
		p := planeUserOf(member, r.Persons.Persons)
		isActiveOwner := p != nil && p.Role == wire.RoleOwner && !p.Locked
		if isActiveOwner && !member.Admin {
			repair.leftForReview.NonAdminOwners = append(repair.leftForReview.NonAdminOwners, p.Name)
		}
	}
	return err
}

// deletedMachineIDs returns the IDs among "ids" that the team has deleted.
func deletedMachineIDs(deps Deps, ids []string) (deleted []string, err error) {
	if len(ids) == 0 {
		return nil, nil
	}
	entries, err := deps.Dirs.AcceptedTeamMachines(deps.Plane.Team())
	for _, entry := range entries {
		if entry.Deleted && slices.Contains(ids, entry.ID) {
			deleted = append(deleted, entry.ID)
		}
	}
	return deleted, err
}
