package team

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// A sole administrator who loses her workstation has nobody to invite her back. So the depot keeps a teamdir.KeyBackup,
// encrypted for the SSH key that she logs in with (R46).
//
// The depot returns the backup with every directory response, and reconcileKeyBackup checks it after every sync. If it is
// missing or outdated, for example after the depot was restored, the next command replaces it.

const (
	// declinedFile exists in the team's state directory if the user turned the key backup off on this workstation.
	declinedFile = "no-key-backup"
	// declineSeenFile exists once this workstation has told the user that the backup was turned off from another
	// workstation.
	declineSeenFile = "key-backup-off"
	// declinedMark is stored in the depot in place of a backup that was turned off, so that the user's other
	// workstations do not upload a new one.
	declinedMark = "declined"
)

func saveBackupDeclined(dirs localstate.Dirs, team string, declined bool) error {
	state, err := dirs.TeamStateDir(team)
	if err != nil {
		return err
	}
	if declined {
		return durable.WriteFile(filepath.Join(state, declinedFile), nil, 0o600)
	}
	return durable.Remove(filepath.Join(state, declinedFile))
}

// reconcileKeyBackup creates, updates or removes the user's key backup as needed after a successful sync. It only warns on
// failure, because the running command does not depend on the backup.
func (m *mirror) reconcileKeyBackup(ctx context.Context, deps Deps) {
	v := deps.Plane.Team()
	if !m.MayUpload() || m.InvitationKey != nil || m.DepotListDigest() != v.Chain.CurrentListPin {
		return
	}

	backup := teamdir.VerifyKeyBackup(m.LastKeyEnvelope(), v.MemberList.TeamID, deps.Plane.Login().KeyFingerprint())
	facts := backupFacts{
		isEligible:      CheckKeyBackupEligible(v, deps.Plane.Login().KeyFingerprint()) == nil,
		declinedLocally: localstate.Exists(filepath.Join(filepath.Dir(m.LedgerPath), declinedFile)),
		declinedAtDepot: string(m.LastKeyEnvelope()) == declinedMark,
		exists:          backup != nil,
		isCurrent:       backup != nil && backup.TeamPublicKey == v.Chain.TeamPublicKey,
	}

	// Any member can write declinedMark to the depot, so tell the user once if it was not this workstation that turned
	// the backup off.
	seen := filepath.Join(filepath.Dir(m.LedgerPath), declineSeenFile)
	wasDeclinedElsewhere := facts.declinedAtDepot && !facts.declinedLocally
	if facts.exists {
		os.Remove(seen)
	} else if facts.isEligible && wasDeclinedElsewhere && !localstate.Exists(seen) {
		deps.Notef("fleet: your key backup was turned off from another workstation; to turn it on: fleet team backup")
		durable.WriteFile(seen, nil, 0o600) // on an error, the next command just repeats the message
	}

	var err error
	switch facts.action() {
	case storeBackup:
		if m.depotLocation != depotOf(v) { // the team is moving, and the printed command must name the depot that has the backup
			return
		}
		if err = m.storeKeyBackup(ctx, deps); err == nil && !facts.exists && !deps.DefersRecoveryAdvice {
			printRecoveryAdvice(deps)
		}
	case withdrawBackup:
		if err = m.clearKeyBackups(ctx, deps, ""); err == nil && m.depotLocation == depotOf(v) { // otherwise the team has left this depot
			deps.Notef("fleet: the depot no longer keeps a backup of the team's key for your SSH key; the other administrator can invite your next workstation")
		}
	case markDeclined:
		err = m.clearKeyBackups(ctx, deps, declinedMark)
	}
	if err != nil && ctx.Err() == nil {
		deps.Notef("fleet: warning: cannot update your key backup in the depot: %s; see fleet help team backup", fault.Of(err).Msg)
	}
}

func printRecoveryAdvice(deps Deps) {
	at := deps.Plane.Team().Settings.Depot
	deps.Notef("While you are the only administrator, the depot keeps a backup of the team's key, encrypted for your SSH key. To opt out: fleet team backup --off")
	deps.Notef("Save your private key file and this command, which sets up a new workstation:")
	deps.Notef("  %s", printable.ShellCommand("fleet", "team", "recover", at.URL, "--pin", at.Pin))
}

// RecoveryFollowUps has the recovery command, if the user is a sole administrator with a key backup. While the depot's pin is about to
// change, it only says how to get that command.
func RecoveryFollowUps(dirs localstate.Dirs, p *localstate.Plane, isPinFinal bool) FollowUps {
	v := p.Team()
	if v == nil || CheckKeyBackupEligible(v, p.Login().KeyFingerprint()) != nil {
		return nil
	}

	state, err := dirs.TeamStateDir(v.MemberList.TeamID)
	isDeclined := localstate.Exists(filepath.Join(state, declinedFile)) || localstate.Exists(filepath.Join(state, declineSeenFile))
	if err != nil || isDeclined {
		return nil
	}

	const backup = "While you are the only administrator, the depot keeps a backup of the team's key, encrypted for your SSH key."
	if !isPinFinal {
		return FollowUps{FollowUpf(Routine, "%s This run will change the recovery command. For the current one", backup).WithCommand("fleet team backup")}
	}

	at := v.Settings.Depot
	return FollowUps{FollowUpf(Routine, "%s Save your private key file and this command, which replaces any earlier one", backup).
		WithCommand(printable.ShellCommand("fleet", "team", "recover", at.URL, "--pin", at.Pin))}
}

// storeKeyBackup uploads a backup for the user's login key, and deletes the backups for the user's removed keys.
func (m *mirror) storeKeyBackup(ctx context.Context, deps Deps) error {
	v := deps.Plane.Team()
	own := deps.Plane.Login().KeyFingerprint()
	teamKeys, err := deps.Dirs.TeamDecryptionKeys(v)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(teamKeys, func(key *depot.AgeKey) bool { return key.PublicKey() == v.Chain.TeamPublicKey }) {
		return errors.New("this workstation does not have the team's key")
	}
	defer deps.SigningKey.Close()

	backup, err := teamdir.SealAndSignKeyBackup(v, teamKeys, deps.SigningKey)
	if err != nil {
		return err
	}
	if teamdir.VerifyKeyBackup(backup, v.MemberList.TeamID, own) == nil {
		return errors.New("this command does not sign with your login key")
	}

	contents := map[string][]byte{own: backup}
	for _, former := range (&Removal{MemberName: v.SignerName(own)}).AlreadyRemovedKeys(v) {
		contents[former] = nil
	}

	return m.putKeyBackups(ctx, deps, contents)
}

// clearKeyBackups overwrites the backups for all of the user's keys with "mark", which is declinedMark or empty.
func (m *mirror) clearKeyBackups(ctx context.Context, deps Deps, mark string) error {
	me, _ := deps.Plane.Team().KeyHolder(deps.Plane.Login().KeyFingerprint())
	if me == nil {
		return errors.New("your login key is not in the team")
	}
	contents := map[string][]byte{}
	for _, key := range me.Keys {
		contents[key.Fingerprint] = []byte(mark)
	}
	return m.putKeyBackups(ctx, deps, contents)
}

// putKeyBackups uploads the content for each key fingerprint. It then reads back the one for the login key, to verify
// that the depot stored it.
func (m *mirror) putKeyBackups(ctx context.Context, deps Deps, contents map[string][]byte) error {
	deposit := depot.DirectoryDeposit{ListDigest: string(deps.Plane.Team().Chain.CurrentListPin)}
	for fingerprint, content := range contents {
		deposit.Envelopes = append(deposit.Envelopes, depot.KeyEnvelope{InvitationName: teamdir.KeyBackupEnvelopeName(),
			ForFingerprint: fingerprint, SealedTeamKeys: content})
	}

	if err := m.AddToDirectory(ctx, deposit); err != nil {
		return err
	}

	for range 2 {
		page, err := m.ReadDirectoryPage(ctx, m.DepotCursor(), teamdir.KeyBackupEnvelopeName())
		if err != nil || bytes.Equal(page.SealedEnvelope, contents[deps.Plane.Login().KeyFingerprint()]) {
			return err
		}
		m.Pass.RenewsBeforeUse = true // the depot returns the backup of the pass's key, which may be from an earlier login
	}

	return errors.New("the depot did not return the data that this workstation uploaded")
}

// BackUpTeamKeys uploads a key backup now, even if the user turned backups off earlier.
func BackUpTeamKeys(ctx context.Context, deps Deps) error {
	m, err := openSyncedMirror(ctx, deps)
	if err != nil {
		return err
	}
	defer m.Close()

	v := deps.Plane.Team()
	if err := CheckKeyBackupEligible(v, deps.Plane.Login().KeyFingerprint()); err != nil {
		return err
	}

	if err := saveBackupDeclined(deps.Dirs, v.MemberList.TeamID, false); err != nil {
		return err
	}
	if err := m.storeKeyBackup(ctx, deps); err != nil {
		return wrapSyncError(err)
	}

	printRecoveryAdvice(deps)
	return nil
}

// DeclineKeyBackup turns off the user's key backup and removes it from the depot. It records the choice locally first,
// so that a later sync does not upload a new backup.
func DeclineKeyBackup(ctx context.Context, deps Deps) error {
	v := deps.Plane.Team()
	if err := saveBackupDeclined(deps.Dirs, v.MemberList.TeamID, true); err != nil || !v.Mode().InDepot() {
		return err
	}
	m, err := openSyncedMirror(ctx, deps)
	if err != nil {
		return err
	}
	defer m.Close()
	return wrapSyncError(m.clearKeyBackups(ctx, deps, declinedMark))
}

// shareDeclineOnSelfInvite handles a user who turned the key backup off and now invites another workstation of their own. It
// records the choice in the depot, so that the new workstation does not upload a backup.
func shareDeclineOnSelfInvite(ctx context.Context, deps Deps, invited string) error {
	v := deps.Plane.Team()
	state, err := deps.Dirs.TeamStateDir(v.MemberList.TeamID)
	if err != nil || invited != v.SignerName(deps.Plane.Login().KeyFingerprint()) || !localstate.Exists(filepath.Join(state, declinedFile)) {
		return err
	}
	return DeclineKeyBackup(ctx, deps)
}

// openSyncedMirror syncs with the depot, and then returns a mirror that the caller must close.
func openSyncedMirror(ctx context.Context, deps Deps) (*mirror, error) {
	if err := SyncDirectory(ctx, deps); err != nil {
		return nil, err
	}
	v := deps.Plane.Team()
	return openMirror(deps, v.MemberList.TeamID, v.Dir, depotOf(v))
}
