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

// While a team has one administrator, the depot keeps a teamdir.KeyBackup for her login key (R46). Each answer of the
// depot includes it, and each exchange ends by comparing it with the team. The next command therefore repairs an
// interruption, a restored depot or a new depot.

const (
	// declinedFile exists in a team's state if the person wants no key backup.
	declinedFile = "no-key-backup"
	// declineSeenFile exists once this computer has said that the depot has the mark of another computer.
	declineSeenFile = "key-backup-off"
	// declinedMark takes the backup's place in the depot, so that her other computers store none either.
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

// tendKeyBackup ends a successful exchange. A failure is only a warning, because the command does not need the backup.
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
	// Any member can write the mark, so it must not end a backup silently.
	seen := filepath.Join(filepath.Dir(m.Ledger), declineSeenFile)
	if facts.exists {
		os.Remove(seen)
	} else if facts.isEligible && facts.declinedAtDepot && !facts.declinedHere && !localstate.Exists(seen) {
		s.Notef("fleet: your key backup was turned off from another workstation; to turn it on: fleet team backup")
		durable.WriteFile(seen, nil, 0o600) // otherwise the next command says it again
	}
	var err error
	switch facts.action() {
	case storeBackup:
		if err = m.storeKeyBackup(ctx, s); err == nil && !facts.exists {
			explainKeyBackup(s)
		}
	case withdrawBackup:
		if err = m.clearKeyBackups(ctx, s, ""); err == nil {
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

// storeKeyBackup also removes the backups for the keys that the person has replaced.
func (m *mirror) storeKeyBackup(ctx context.Context, s Session) error {
	v := s.Plane.Team()
	own := s.Plane.Login().Key()
	teamKeys, err := s.Dirs.TeamKeys(v)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(teamKeys, func(key *depot.Key) bool { return key.Reader() == v.Chain.Key }) {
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

// clearKeyBackups replaces the backups for all of the person's keys with a mark, which can be empty.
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

// putKeyBackups stores an envelope for each fingerprint, and reads the login key's envelope back.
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
	if err := m.Pass.Keep(secret.Text{}); err != nil { // the stored pass may belong to another key
		return err
	}
	return errors.New("the depot did not return the data that this workstation uploaded")
}

// BackUpKey stores a key backup now, also if the person has declined it before.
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

// DeclineKeyBackup removes the person's key backups. It records the choice first, so that no exchange stores a new one.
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

// passOnDecline keeps a person's next computer from storing the backup that she has declined on this one.
func passOnDecline(ctx context.Context, s Session, invited string) error {
	v := s.Plane.Team()
	state, err := s.Dirs.TeamState(v.List.Team)
	if err != nil || invited != v.SignerName(s.Plane.Login().Key()) || !localstate.Exists(filepath.Join(state, declinedFile)) {
		return err
	}
	return DeclineKeyBackup(ctx, s)
}

// currentMirror returns a mirror after an exchange.
func currentMirror(ctx context.Context, s Session) (*mirror, error) {
	if err := Exchange(ctx, s); err != nil {
		return nil, err
	}
	v := s.Plane.Team()
	return openMirror(s, v.List.Team, v.Dir, depotOf(v))
}
