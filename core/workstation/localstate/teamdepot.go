package localstate

import (
	"bytes"
	"path/filepath"
	"slices"
	"unicode"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Files in a team's state directory that are used when the depot, rather than git, distributes the team's files.
const (
	TeamLedgerFile     = "depot-ledger.json" // see teamdir.Mirror
	TeamOutboxDir      = "depot-outbox"
	teamPassFile       = "depot-pass"
	teamInvitationFile = "invitation-key"
	teamCopyDir        = "directory" // on a workstation that has joined without a checkout
)

// TeamCopyDir returns the path of this workstation's copy of a team's directory. If it has none yet, TeamCopyDir returns a
// path for one inside the state directory.
func (d Dirs) TeamCopyDir(team string) (string, error) {
	state, err := d.TeamStateDir(team)
	if err != nil {
		return "", err
	}
	var v teamdir.View
	if err := durable.ReadJSON(filepath.Join(state, ChainPrefix+TeamViewFile), &v); err != nil || Exists(v.Dir) {
		return v.Dir, err
	}
	return filepath.Join(state, teamCopyDir), nil
}

// InvitationKey returns the age key from the running job's invitation, or else the key that SaveInvitationKey stored,
// or nil.
func (d Dirs) InvitationKey(team string) (*depot.AgeKey, error) {
	if d.JobInvitation != nil {
		return KeyOfInvitation(*d.JobInvitation)
	}

	state, err := d.TeamStateDir(team)
	file := filepath.Join(state, teamInvitationFile)
	if err != nil || !Exists(file) {
		return nil, err
	}

	text, err := ReadSecret(file)
	if err != nil {
		return nil, err
	}

	return KeyOfInvitation(invitation.Invitation{PrivateAgeKey: secret.FromString(string(text))})
}

// KeyOfInvitation parses an invitation's PrivateAgeKey.
func KeyOfInvitation(invited invitation.Invitation) (*depot.AgeKey, error) {
	key, err := depot.ParseAgeKey(invited.PrivateAgeKey)
	if err != nil {
		return nil, fault.Usagef("cannot read the invitation's key: %w", err)
	}
	return key, nil
}

// SaveInvitationKey stores an invitation's age key, which decrypts the keys that the depot holds for that invitation.
// An empty key removes the stored one.
func (d Dirs) SaveInvitationKey(team string, key secret.Text) error {
	state, err := d.TeamStateDir(team)
	if err != nil {
		return err
	}
	file := filepath.Join(state, teamInvitationFile)
	if key.Empty() {
		return durable.Remove(file)
	}
	return durable.WriteFile(file, []byte(key.Reveal()), 0o600)
}

// TeamDepotPass returns this workstation's pass for reading a team's data from the depot. For a job, the file name includes
// a digest of its invitation, which hasLegacyJobState relies on.
func (d Dirs) TeamDepotPass(team string, sign func(message []byte) ([]byte, error)) (*depot.Pass, error) {
	state, err := d.TeamStateDir(team)
	if err != nil {
		return nil, err
	}

	file := filepath.Join(state, teamPassFile)
	if d.JobInvitation != nil {
		file += "-" + d.JobInvitation.PrivateAgeKey.Digest().Hex()
	}

	token, _ := ReadSecret(file) // on an error, the client requests a new pass
	if bytes.ContainsFunc(token, unicode.IsControl) {
		token = nil
	}

	keep := func(token secret.Text) error { return durable.WriteFile(file, []byte(token.Reveal()), 0o600) }
	return &depot.Pass{Team: team, Token: secret.FromString(string(token)), Sign: sign, SaveToken: keep}, nil
}

// loadTeamKeysAndPass loads the team's private keys and this workstation's pass into d.
func (d *Depot) loadTeamKeysAndPass(dirs Dirs, v *teamdir.View, signPass func(message []byte) ([]byte, error)) error {
	teamKeys, err := dirs.TeamDecryptionKeys(v)
	if err != nil {
		return err
	}

	invited, err := dirs.InvitationKey(v.MemberList.TeamID)
	if err != nil {
		return err
	}

	d.DecryptionKey = d.DecryptionKey.WithFallbacks(teamKeys)
	if invited != nil &&
		!slices.Contains(v.WorkstationAgeKeys(), d.DecryptionKey.PublicKey()) {
		// prefer the invitation's key, the only one that the job's next container will still have
		d.DecryptionKey = invited.WithFallbacks([]*depot.AgeKey{d.DecryptionKey})
	}

	d.MissingTeamKeyHint = dirs.MissingTeamKeyHint(v)
	d.pass, err = dirs.TeamDepotPass(v.MemberList.TeamID, signPass)
	return err
}
