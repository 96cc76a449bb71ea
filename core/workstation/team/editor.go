package team

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
)

// Plane returns the current plane. It fails if that has no team.
func Plane(c *command.Call) (*operator.Plane, error) {
	p, err := operator.CurrentPlane(c)
	if err == nil && p.Team() == nil {
		err = errNoTeam(p)
	}
	return p, err
}

func errNoTeam(p *operator.Plane) error {
	return fault.New(fault.NotFound, "no_team", "this computer uses no team with the plane %s", p.URL()).
		WithHint("join a team with fleet team use DIR, or start one with fleet team init DIR")
}

// Note notes a change for the team of a command that also works without a plane.
func Note(c *command.Call, change operator.TeamChange) error {
	p, err := operator.KnownPlane(c)
	if errors.Is(err, operator.ErrNoPlane) {
		return nil
	}
	if err != nil {
		return err
	}
	return p.NoteForTeam(change)
}

// Editor changes a team's directory as one of its members. The caller must close it.
type Editor struct {
	teamdir.Writer
	call  *command.Call
	plane *operator.Plane
	key   *signingKey
	// me is the member who has the key, and fingerprint is that key's.
	me          teamdir.Person
	fingerprint string
	lock        *os.File
}

// signingKey asks for each touch of a security key.
type signingKey struct{ keyring.Key }

func (k *signingKey) Sign(message []byte, namespace string) ([]byte, error) {
	touch, err := k.NeedsTouch()
	if err != nil {
		return nil, err
	}
	if touch {
		k.Call.Notef("touch your security key to sign for the team")
	}
	return k.Key.Sign(message, namespace)
}

func (k *signingKey) public() (ssh.PublicKey, error) {
	if _, err := k.NeedsTouch(); err != nil {
		return nil, err
	}
	return k.Signer.PublicKey(), nil
}

// editWithin is how long a command waits for another one that writes the directory, and may be waiting for a touch.
const editWithin = 2 * time.Minute

// Edit returns an editor for the team of a plane. "signKey" is the value of --sign-key.
func Edit(ctx context.Context, c *command.Call, p *operator.Plane, signKey string) (*Editor, error) {
	state, err := operator.DirsOf(c.Getenv).TeamState(p.Team().List.Team)
	if err != nil {
		return nil, err
	}
	t := &Editor{call: c, plane: p, key: &signingKey{keyring.Key{Call: c, Plane: p, File: signKey}}}
	t.Key = t.key
	if t.lock, err = os.OpenFile(filepath.Join(state, "edit.lock"), os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return nil, err
	}
	if err = filelock.Wait(ctx, t.lock, editWithin, 50*time.Millisecond); err == nil {
		err = t.begin(ctx)
	}
	if err != nil {
		t.Close()
		return nil, fmt.Errorf("cannot change the team's directory: %w", err)
	}
	return t, nil
}

func (t *Editor) begin(ctx context.Context) error {
	if err := t.reread(ctx); err != nil {
		return err
	}
	v := &t.Accepted.View
	if v.Behind {
		return fault.New(fault.Refused, "team_list_older", "it does not have list %d, which this computer has accepted", v.List.Number).
			WithHint("update your copy of %s; fleet team status says more", v.Dir)
	}
	public, err := t.key.public()
	if err != nil {
		return err
	}
	t.fingerprint = ssh.FingerprintSHA256(public)
	me, key := v.Holder(t.fingerprint)
	if key == nil || key.Limited {
		return fault.New(fault.Refused, "not_a_member", "your key %s is not that of a member", t.fingerprint).
			WithHint("ask an administrator to run: fleet team add NAME --key FILE")
	}
	t.me = *me
	return nil
}

// reread accepts what the editor has written, and applies it to the plane's links.
func (t *Editor) reread(ctx context.Context) (err error) {
	v := t.plane.Team()
	if t.Accepted, err = accept(ctx, operator.DirsOf(t.call.Getenv), v.List.Team, v.Dir, ""); err != nil {
		return err
	}
	return t.plane.FollowTeam(t.call, &t.Accepted.View)
}

// RequireAdmin returns an error unless the editor's key may sign the next list.
func (t *Editor) RequireAdmin() error {
	_, key := t.Accepted.View.Holder(t.fingerprint)
	switch {
	case !t.me.Admin:
		return fault.New(fault.Refused, "not_an_admin", "only an administrator of the team can change its members").WithHint("fleet team status lists the administrators")
	case key.AddedWith != "":
		return fault.New(fault.Refused, "not_an_admin", "your key %s is not in the list of members itself, so it cannot sign that list", t.fingerprint).
			WithHint("with a key of an administrator that is in the list, run: fleet team add %s --key FILE", t.me.Name)
	}
	return nil
}

// Close can be called more than once.
func (t *Editor) Close() {
	t.key.Close()
	t.lock.Close()
}

// ReplaceList writes the next list. The entries whose signer may not sign any more would stop counting, so the editor
// signs them again if "adopt" is true. It names them in either case.
func (t *Editor) ReplaceList(ctx context.Context, list teamdir.List, adopt bool) error {
	change, err := t.Prepare(list)
	if err != nil {
		return fault.New(fault.Refused, "team_invalid", "cannot change the list: %w", err)
	}
	if !change.Keeps(t.fingerprint) {
		return fault.New(fault.Refused, wire.CodeConflict, "you cannot remove or limit the key that you sign with").
			WithHint("ask another administrator, or sign with another key of yours: --sign-key FILE")
	}
	if s := t.Accepted.Settings; !adopt && s != nil && !change.Keeps(s.Signer) { // this computer's settings replace them
		if err := t.plane.NoteForTeam(operator.TeamChange{Kind: operator.ChangePlane}, operator.DepotChange); err != nil {
			return err
		}
	}
	if err := change.Write(adopt); err != nil {
		return err
	}
	var names []string
	for _, m := range change.Orphans {
		if !m.Deleted && (adopt || m.Link != nil && change.Distrusted(m).Link == nil) {
			names = append(names, m.Label())
		}
	}
	switch {
	case len(names) == 0 || t.call.WantsJSON():
	case adopt:
		t.call.Notef("you now vouch for the entries that the key had signed: %s", strings.Join(names, ", "))
	default:
		t.call.Notef("dropped the links and pins that the key had chosen; add each again with fleet trust and fleet host link: %s", strings.Join(names, ", "))
	}
	return t.reread(ctx)
}
