package team

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Invite creates an invitation for the member's keys with these fingerprints, or for all of the member's keys if none
// is given. The result is incomplete: the caller must upload the directory, and then add the team's pin and the plane's
// secret.
func Invite(ctx context.Context, deps Deps, name string, fingerprints []string) (invited invitation.Invitation, err error) {
	v := deps.Plane.Team()
	var keys []teamdir.Key
	for _, person := range v.People {
		for _, key := range person.Keys {
			isChosen := len(fingerprints) == 0 || slices.Contains(fingerprints, key.Fingerprint)
			if person.Name == name && isChosen {
				keys = append(keys, key)
			}
		}
	}

	// Only limited keys get a reusable invitation, because a full member's invitation decrypts the team's private key.
	full := slices.DeleteFunc(slices.Clone(keys), func(key teamdir.Key) bool { return key.Limited })
	invited.Reusable = len(full) == 0
	if !invited.Reusable {
		keys = full
	}

	for _, key := range keys[:min(len(keys), invitation.MaxSSHKeys)] {
		invited.SSHKeyFingerprints = append(invited.SSHKeyFingerprints, key.Fingerprint)
	}

	if !invited.Reusable && !v.Mode().InDepot() {
		return invited, nil
	}

	own, err := depot.NewAgeKey()
	if err != nil {
		return invited, err
	}

	invited.PrivateAgeKey = own.Secret()
	if v.Mode().InDepot() {
		if err := shareDeclineOnSelfInvite(ctx, deps, name); err != nil {
			return invited, err
		}
		invited.TeamDirectory = &invitation.TeamDirectory{TeamID: v.MemberList.TeamID, DepotURL: v.Settings.Depot.URL, DepotPin: v.Settings.Depot.Pin}
	} else if !slices.ContainsFunc(keys, hasPatchReadRight) { // with git, record the invitation only if PatchReaderAgeKeys will need its key
		return invited, nil
	}

	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return invited, err
	}
	defer editor.Close()
	return invited, editor.rereadAfterWrite(ctx, editor.RecordInvitation(keys, own.PublicKey(), time.Now()))
}

// UnusedInviteFileName returns a file name for a member's invitation that is not yet taken in the working directory.
func UnusedInviteFileName(member string) string {
	file := member + ".invite"
	for n := 2; ; n++ {
		if _, err := os.Lstat(file); err != nil {
			return file
		}
		file = fmt.Sprintf("%s-%d.invite", member, n)
	}
}

// InviteCommand returns the command that invites a member again.
func InviteCommand(member string) string {
	return printable.ShellCommand("fleet", "team", "add", member, "--invite", UnusedInviteFileName(member))
}

func depotLocationOf(d *invitation.TeamDirectory) depot.Location {
	return depot.Location{URL: d.DepotURL, Pin: d.DepotPin}
}

// FetchInvitedTeam downloads the directory of the team that an invitation names into "dir". The caller must then verify it
// against the invitation's pin. deps.Plane may be nil.
func FetchInvitedTeam(ctx context.Context, deps Deps, invited invitation.Invitation, dir string) error {
	if err := CheckNoOtherTeam(deps.Dirs, nil, dir, invited.TeamDirectory.TeamID); err != nil {
		return err
	}

	m, err := openMirror(deps, invited.TeamDirectory.TeamID, dir, depotLocationOf(invited.TeamDirectory))
	if err != nil {
		return err
	}
	defer m.Close()

	if m.InvitationKey, err = localstate.KeyOfInvitation(invited); err != nil {
		return err
	}

	m.Pass.Token = secret.Text{}              // a stored pass may belong to a different SSH key
	m.Pass.RenewsBeforeUse = invited.Reusable // only for jobs: a user would have to touch a security key even if the depot is down
	if err = m.Fetch(ctx); errors.Is(err, teamdir.ErrNoDirectoryKey) {
		return fault.New(fault.Refused, "invitation_ended", "the invitation is already used, replaced, expired or for another SSH key").
			WithSteps(remedy.Fix("ask an administrator to create a new one with", "team", "add", "NAME", "--key", "FILE", "--invite", "FILE").WithPlaceholder())
	}

	return wrapSyncError(err)
}

// RedeemInvitation completes a login that used an invitation.
//
// A limited key's invitation is reusable, so RedeemInvitation just stores its age key. A full member's invitation works only
// once. RedeemInvitation fetches the team's private keys before it marks the invitation as used at the depot, so that an
// interrupted login can be repeated.
func RedeemInvitation(ctx context.Context, deps Deps, invited invitation.Invitation) error {
	v := deps.Plane.Team()
	if err := deps.Dirs.SaveInvitationKey(v.MemberList.TeamID, invited.PrivateAgeKey); err != nil || invited.Reusable || invited.TeamDirectory == nil {
		return err
	}

	if err := addWorkstationAndMarkUsed(ctx, deps, invited); err != nil {
		return err
	}
	if err := SyncDirectory(ctx, deps); err != nil {
		return err
	}

	m, err := openMirror(deps, v.MemberList.TeamID, v.Dir, depotLocationOf(invited.TeamDirectory))
	if err != nil {
		return err
	}
	defer m.Close()

	if err := m.ConsumeInvitation(ctx, depot.HashedInvitationName(m.InvitationKey.PublicKey())); err != nil {
		return wrapSyncError(err)
	}

	return deps.Dirs.SaveInvitationKey(v.MemberList.TeamID, secret.Text{})
}

// addWorkstationAndMarkUsed adds this workstation to the directory, and marks the invitation as used.
func addWorkstationAndMarkUsed(ctx context.Context, deps Deps, invited invitation.Invitation) error {
	key, err := localstate.KeyOfInvitation(invited)
	if err != nil {
		return err
	}

	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()

	if !slices.Contains(editor.signingMember.ReaderAgeKeys, editor.WorkstationAgeKey) {
		err = editor.WriteKeyAddition(editor.signingMember.Name, teamdir.KindComputer, editor.WorkstationAgeKey)
	}
	if err == nil {
		err = editor.MarkInvitationUsed(key.PublicKey(), time.Now())
	}

	return editor.rereadAfterWrite(ctx, err)
}
