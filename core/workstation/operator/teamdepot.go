package operator

import (
	"bytes"
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"unicode"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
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

// InviteVariable names the invitation of a job.
const InviteVariable = "FLEET_INVITE_FILE"

// Carrier connects one command to the depot that keeps its team's directory.
type Carrier interface {
	// Fetch makes the plane follow the depot's directory. It reports a failure itself, and must not open a plane.
	Fetch(p *Plane)
	// FetchInvited gets the directory of a job's invitation into "dir".
	FetchInvited(invited invitation.Invitation, dir string) error
	// SignPass signs a depot.PassRequest with the command's key.
	SignPass(p *Plane, message []byte) ([]byte, error)
}

// fetch lets the plane follow the depot's directory, once for each command.
func (t *CallState) fetch(p *Plane) {
	if t.Carrier == nil || p.Team() == nil || t.FetchesLate.Load() {
		return
	}
	t.fetched.Do(func() { t.Carrier.Fetch(p) })
}

// FetchTeam fetches the team's directory for a command that has gone without so far, and now lacks something or signs. Only
// a Plane that is opened afterwards has the result.
func FetchTeam(c *command.Call) {
	callStateOf(c).FetchesLate.Store(false)
	KnownPlane(c) // the caller gets the error when it opens the plane
}

// PlaneWithLink is like CurrentPlane, but first looks in the depot if a machine has no link.
func PlaneWithLink(c *command.Call, machine string) (*Plane, error) {
	p, err := CurrentPlane(c)
	if err != nil || !p.Team().Mode().InDepot() || p.HasLink(machine) {
		return p, err
	}
	FetchTeam(c)
	return CurrentPlane(c)
}

// HasLink reports whether exactly one link has this name or ID.
func (p *Plane) HasLink(machine string) bool {
	_, found, _ := p.FindLink(machine, true) // the caller that needs the link reports the error
	return found
}

// JobInvitation returns the content of the file that InviteVariable names, or nil.
func (d Dirs) JobInvitation() (*invitation.Invitation, error) {
	file := d.Getenv(InviteVariable)
	if file == "" {
		return nil, nil
	}
	if command.IsContent(file) {
		return nil, command.ContentError(InviteVariable)
	}
	text, err := ReadSecret(file)
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", InviteVariable, err)
	}
	invited, err := invitation.Parse(text)
	switch {
	case err != nil:
		return nil, fault.Usagef("cannot read %s: %s: %w", InviteVariable, file, err)
	case !invited.Lasting:
		return nil, fault.Usagef("%s must name the invitation of a limited key, and %s is not one", InviteVariable, file).
			WithSteps(remedy.Fix("a person unsets the variable, and runs", "login", "--invite-file", file))
	}
	return &invited, nil
}

// withJobInvitation returns the flags with the directory and the pin that a job's invitation stands for.
func withJobInvitation(c *command.Call, g Globals) (Globals, error) {
	d := DirsOf(c.Getenv)
	invited, err := d.JobInvitation()
	if invited == nil {
		return g, err
	}
	g.TeamPin = cmp.Or(g.TeamPin, string(invited.TeamPin))
	if invited.Directory == nil {
		if g.Team == "" {
			return g, fault.Usagef("the team of %s keeps its directory in git", InviteVariable).WithSteps(remedy.Fix("check the directory out, and set FLEET_TEAM to it"))
		}
		return g, nil
	}
	if g.Team, err = d.TeamCopy(invited.Directory.Team); err != nil {
		return g, err
	}
	call := callStateOf(c)
	call.joined.Do(func() {
		if v, _ := d.TeamAt(g.Team); call.Carrier != nil && (v == nil || v.Anchor != g.TeamPin) { // TeamCopy has read the view
			call.joinErr = call.Carrier.FetchInvited(*invited, g.Team)
		}
	})
	return g, call.joinErr
}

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
	switch invited, err := d.JobInvitation(); {
	case err != nil:
		return nil, err
	case invited != nil:
		return KeyOfInvitation(*invited)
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
		return nil, fault.Usagef("cannot read the key of the invitation: %w", err)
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

// TeamPass returns this computer's pass for a team. Jobs can share a computer, so each of their files has its own.
func (d Dirs) TeamPass(team string, sign func(message []byte) ([]byte, error)) (*depot.Pass, error) {
	state, err := d.TeamState(team)
	if err != nil {
		return nil, err
	}
	file := filepath.Join(state, teamPassFile)
	invited, err := d.JobInvitation()
	if invited != nil {
		file += "-" + invited.Key.Digest().Hex()
	}
	token, _ := ReadSecret(file) // the depot asks for a new one
	if bytes.ContainsFunc(token, unicode.IsControl) {
		token = nil
	}
	keep := func(token secret.Text) error { return durable.WriteFile(file, []byte(token.Reveal()), 0o600) }
	return &depot.Pass{Team: team, Token: secret.Of(string(token)), Sign: sign, Keep: keep}, err
}

// addTeam gives a connection the keys and the pass that this computer has for a plane's team.
func (d *Depot) addTeam(c *command.Call, p *Plane) error {
	dirs := DirsOf(c.Getenv)
	v := p.Team()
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
	if carrier := callStateOf(c).Carrier; carrier != nil {
		d.pass, err = dirs.TeamPass(v.List.Team, func(message []byte) ([]byte, error) { return carrier.SignPass(p, message) })
	}
	return err
}
