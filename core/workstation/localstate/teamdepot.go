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

// Files in the state of a team whose directory the depot keeps.
const (
	TeamLedgerFile     = "depot-ledger.json" // see teamdir.Mirror
	TeamOutboxDir      = "depot-outbox"
	teamPassFile       = "depot-pass"
	teamInvitationFile = "invitation-key"
	teamCopyDir        = "directory" // on a computer that has joined without a checkout
)

// TeamCopy returns the directory in which this computer has a team's files, or else a new one in its state.
func (d Dirs) TeamCopy(team string) (string, error) {
	state, err := d.TeamState(team)
	if err != nil {
		return "", err
	}
	var v teamdir.View
	if err := durable.ReadJSON(filepath.Join(state, ChainPrefix+TeamViewFile), &v); err != nil || Exists(v.Dir) {
		return v.Dir, err
	}
	return filepath.Join(state, teamCopyDir), nil
}

// InvitationKey returns the key of the job's invitation, or the one that KeepInvitationKey has stored, or nil.
func (d Dirs) InvitationKey(team string) (*depot.Key, error) {
	if d.Job != nil {
		return KeyOfInvitation(*d.Job)
	}
	state, err := d.TeamState(team)
	file := filepath.Join(state, teamInvitationFile)
	if err != nil || !Exists(file) {
		return nil, err
	}
	text, err := ReadSecret(file)
	if err != nil {
		return nil, err
	}
	return KeyOfInvitation(invitation.Invitation{Key: secret.Of(string(text))})
}

// KeyOfInvitation parses an invitation's Key.
func KeyOfInvitation(invited invitation.Invitation) (*depot.Key, error) {
	key, err := depot.ParseKey(invited.Key)
	if err != nil {
		return nil, fault.Usagef("cannot read the invitation's key: %w", err)
	}
	return key, nil
}

// KeepInvitationKey stores the key with which this computer opens its envelopes. An empty key removes it.
func (d Dirs) KeepInvitationKey(team string, key secret.Text) error {
	state, err := d.TeamState(team)
	if err != nil {
		return err
	}
	file := filepath.Join(state, teamInvitationFile)
	if key.Empty() {
		return durable.Remove(file)
	}
	return durable.WriteFile(file, []byte(key.Reveal()), 0o600)
}

// TeamPass returns this computer's pass for a team. The file of a job's pass names its invitation: see hasEarlierState.
func (d Dirs) TeamPass(team string, sign func(message []byte) ([]byte, error)) (*depot.Pass, error) {
	state, err := d.TeamState(team)
	if err != nil {
		return nil, err
	}
	file := filepath.Join(state, teamPassFile)
	if d.Job != nil {
		file += "-" + d.Job.Key.Digest().Hex()
	}
	token, _ := ReadSecret(file) // the depot asks for a new one
	if bytes.ContainsFunc(token, unicode.IsControl) {
		token = nil
	}
	keep := func(token secret.Text) error { return durable.WriteFile(file, []byte(token.Reveal()), 0o600) }
	return &depot.Pass{Team: team, Token: secret.Of(string(token)), Sign: sign, Keep: keep}, nil
}

// addTeam gives a connection the keys and the pass that this computer has for a team.
func (d *Depot) addTeam(dirs Dirs, v *teamdir.View, signPass func(message []byte) ([]byte, error)) error {
	teamKeys, err := dirs.TeamKeys(v)
	if err != nil {
		return err
	}
	invited, err := dirs.InvitationKey(v.List.Team)
	if err != nil {
		return err
	}
	d.Key = d.Key.With(teamKeys)
	if invited != nil && !slices.Contains(v.Readers(), d.Key.Reader()) { // a job's next container has no other key
		d.Key = invited.With([]*depot.Key{d.Key})
	}
	d.KeyAdvice = dirs.TeamKeyAdvice(v)
	d.pass, err = dirs.TeamPass(v.List.Team, signPass)
	return err
}
