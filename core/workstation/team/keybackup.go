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
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// A sole administrator who loses her workstation has nobody to invite her back. So the depot keeps a teamdir.KeyBackup,
// encrypted for the SSH key that she logs in with (R46).
//
// The depot returns the backup with every directory response, and tendKeyBackup checks it after every sync. If it is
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

func keepDeclined(dirs localstate.Dirs, team string, declined bool) error {
	state, err := dirs.TeamState(team)
	if err != nil {
		return err
	}
	if declined {
		return durable.WriteFile(filepath.Join(state, declinedFile), nil, 0o600)
	}
	return durable.Remove(filepath.Join(state, declinedFile))
}

// tendKeyBackup creates, updates or removes the user's key backup as needed after a successful sync. It only warns on
// failure, because the running command does not depend on the backup.
func (m *mirror) tendKeyBackup(ctx context.Context, s Session) {
	v := s.Plane.Team()
	if !m.MayStore() || m.Invitation != nil || m.DepotList() != v.Chain.Pin {
		return
	}

	backup := teamdir.VerifyKeyBackup(m.Envelope(), v.List.Team, s.Plane.Login().Key())
	facts := backupFacts{
		isEligible:      CheckKeyBackup(v, s.Plane.Login().Key()) == nil,
		declinedHere:    localstate.Exists(filepath.Join(filepath.Dir(m.Ledger), declinedFile)),
		declinedAtDepot: string(m.Envelope()) == declinedMark,
		exists:          backup != nil,
		isCurrent:       backup != nil && backup.Key == v.Chain.Key,
	}

	// Any member can write declinedMark to the depot, so tell the user once if it was not this workstation that turned
	// the backup off.
	seen := filepath.Join(filepath.Dir(m.Ledger), declineSeenFile)
	if facts.exists {
		os.Remove(seen)
	} else if facts.isEligible && facts.declinedAtDepot && !facts.declinedHere && !localstate.Exists(seen) {
		s.Notef("fleet: your key backup was turned off from another workstation; to turn it on: fleet team backup")
		durable.WriteFile(seen, nil, 0o600) // on an error, the next command just repeats the message
	}

	var err error
	switch facts.action() {
	case storeBackup:
		if m.at != depotOf(v) { // the team is moving, and the printed command must name the depot that has the backup
			return
		}
		if err = m.storeKeyBackup(ctx, s); err == nil && !facts.exists {
			explainKeyBackup(s)
		}
	case withdrawBackup:
		if err = m.clearKeyBackups(ctx, s, ""); err == nil && m.at == depotOf(v) { // otherwise the team has left this depot
			s.Notef("fleet: the depot no longer keeps a backup of the team's key for your SSH key; the other administrator can invite your next workstation")
		}
	case markDeclined:
		err = m.clearKeyBackups(ctx, s, declinedMark)
	}
	if err != nil && ctx.Err() == nil {
		s.Notef("fleet: warning: cannot update your key backup in the depot: %s; see fleet help team backup", fault.Of(err).Msg)
	}
}

func explainKeyBackup(s Session) {
	at := s.Plane.Team().Settings.Depot
	s.Notef("While you are the only administrator, the depot keeps a backup of the team's key, encrypted for your SSH key. To opt out: fleet team backup --off")
	s.Notef("Save your private key file and this command, which sets up a new workstation:")
	s.Notef("  %s", printable.Shell("fleet", "team", "recover", at.URL, "--pin", at.Pin))
}

// storeKeyBackup uploads a backup for the user's login key, and deletes the backups for the user's removed keys.
func (m *mirror) storeKeyBackup(ctx context.Context, s Session) error {
	v := s.Plane.Team()
	own := s.Plane.Login().Key()
	teamKeys, err := s.Dirs.TeamKeys(v)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(teamKeys, func(key *depot.Key) bool { return key.PublicKey() == v.Chain.Key }) {
		return errors.New("this workstation does not have the team's key")
	}
	defer s.Key.Close()

	backup, err := teamdir.SignKeyBackup(v, teamKeys, s.Key)
	if err != nil {
		return err
	}
	if teamdir.VerifyKeyBackup(backup, v.List.Team, own) == nil {
		return errors.New("this command does not sign with your login key")
	}

	contents := map[string][]byte{own: backup}
	for _, former := range (&Removal{Name: v.SignerName(own)}).FormerKeys(v) {
		contents[former] = nil
	}

	return m.putKeyBackups(ctx, s, contents)
}

// clearKeyBackups overwrites the backups for all of the user's keys with "mark", which is declinedMark or empty.
func (m *mirror) clearKeyBackups(ctx context.Context, s Session, mark string) error {
	me, _ := s.Plane.Team().Holder(s.Plane.Login().Key())
	if me == nil {
		return errors.New("your login key is not in the team")
	}
	contents := map[string][]byte{}
	for _, key := range me.Keys {
		contents[key.Fingerprint] = []byte(mark)
	}
	return m.putKeyBackups(ctx, s, contents)
}

// putKeyBackups uploads the content for each key fingerprint. It then reads back the one for the login key, to verify
// that the depot stored it.
func (m *mirror) putKeyBackups(ctx context.Context, s Session, contents map[string][]byte) error {
	deposit := depot.Deposit{List: string(s.Plane.Team().Chain.Pin)}
	for fingerprint, content := range contents {
		deposit.Envelopes = append(deposit.Envelopes, depot.Envelope{Invitation: teamdir.KeyBackupEnvelope(), For: fingerprint, Sealed: content})
	}

	if err := m.AddToDirectory(ctx, deposit); err != nil {
		return err
	}

	page, err := m.ReadDirectory(ctx, m.Cursor(), teamdir.KeyBackupEnvelope())
	if err != nil || bytes.Equal(page.Envelope, contents[s.Plane.Login().Key()]) {
		return err
	}

	if err := m.Pass.SaveToken(secret.Text{}); err != nil { // the stored pass may belong to another key
		return err
	}

	return errors.New("the depot did not return the data that this workstation uploaded")
}

// BackUpKey uploads a key backup now, even if the user turned backups off earlier.
func BackUpKey(ctx context.Context, s Session) error {
	m, err := currentMirror(ctx, s)
	if err != nil {
		return err
	}
	defer m.Close()

	v := s.Plane.Team()
	if err := CheckKeyBackup(v, s.Plane.Login().Key()); err != nil {
		return err
	}

	if err := keepDeclined(s.Dirs, v.List.Team, false); err != nil {
		return err
	}
	if err := m.storeKeyBackup(ctx, s); err != nil {
		return exchangeFault(err)
	}

	explainKeyBackup(s)
	return nil
}

// DeclineKeyBackup turns off the user's key backup and removes it from the depot. It records the choice locally first,
// so that a later sync does not upload a new backup.
func DeclineKeyBackup(ctx context.Context, s Session) error {
	v := s.Plane.Team()
	if err := keepDeclined(s.Dirs, v.List.Team, true); err != nil || !v.Mode().InDepot() {
		return err
	}
	m, err := currentMirror(ctx, s)
	if err != nil {
		return err
	}
	defer m.Close()
	return exchangeFault(m.clearKeyBackups(ctx, s, declinedMark))
}

// passOnDecline handles a user who turned the key backup off and now invites another workstation of their own. It
// records the choice in the depot, so that the new workstation does not upload a backup.
func passOnDecline(ctx context.Context, s Session, invited string) error {
	v := s.Plane.Team()
	state, err := s.Dirs.TeamState(v.List.Team)
	if err != nil || invited != v.SignerName(s.Plane.Login().Key()) || !localstate.Exists(filepath.Join(state, declinedFile)) {
		return err
	}
	return DeclineKeyBackup(ctx, s)
}

// currentMirror syncs with the depot, and then returns a mirror that the caller must close.
func currentMirror(ctx context.Context, s Session) (*mirror, error) {
	if err := Exchange(ctx, s); err != nil {
		return nil, err
	}
	v := s.Plane.Team()
	return openMirror(s, v.List.Team, v.Dir, depotOf(v))
}
