package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/team/directory"
)

func teamCommand(b Build) *command.Command {
	return &command.Command{
		Name:    "team",
		Summary: "share machines with your team, through a directory that you keep in git",
		Help: `The directory has the plane's URL and pin, the depot, people's public keys, and each machine's
link, pins and address for orders. It has no secret, and every file is signed. Commands such as
install, trust, rename and delete keep it current. You commit, push and pull it.

An administrator signs the list of members, and fleet team sync makes the machines' signers
follow that list.`,
		Yields: true,
		Sub: []*command.Command{
			teamInitCommand(b), teamUseCommand(b), teamStatusCommand(b), teamAddCommand(b), teamAddKeyCommand(b), teamRemoveCommand(b),
			teamSyncCommand(b), teamSaveCommand(b), teamAllowCommand(b), teamForgetCommand(b), teamReadCommand(),
		},
	}
}

// planeWithTeam returns the current plane. It fails if that has no team.
func planeWithTeam(c *command.Call) (*operator.Plane, error) {
	p, err := operator.CurrentPlane(c)
	if err == nil && p.Team() == nil {
		err = fault.New(fault.NotFound, "no_team", "this computer uses no team with the plane %s", p.URL()).
			WithHint("join a team with fleet team use DIR, or start one with fleet team init DIR")
	}
	return p, err
}

// noteForTeam notes a change for the team of a command that also works without a plane.
func noteForTeam(c *command.Call, change operator.TeamChange) error {
	p, err := operator.KnownPlane(c)
	if errors.Is(err, operator.ErrNoPlane) {
		return nil
	}
	if err != nil {
		return err
	}
	return p.NoteForTeam(change)
}

// teamEditor changes a team's directory as one of its members. The caller must close it.
type teamEditor struct {
	directory.Writer
	call  *command.Call
	plane *operator.Plane
	key   *teamKey
	// me is the member who has the key, and fingerprint is that key's.
	me          team.Person
	fingerprint string
	lock        *os.File
}

// teamKey asks for each touch of a security key.
type teamKey struct{ orderKey }

func (k *teamKey) Sign(message []byte, namespace string) ([]byte, error) {
	touch, err := k.NeedsTouch()
	if err != nil {
		return nil, err
	}
	if touch {
		k.env.call.Notef("touch your security key to sign for the team")
	}
	return k.orderKey.Sign(message, namespace)
}

func (k *teamKey) public() (ssh.PublicKey, error) {
	if _, err := k.NeedsTouch(); err != nil {
		return nil, err
	}
	return k.signer.PublicKey(), nil
}

// editWithin is how long a command waits for another one that writes the directory, and may be waiting for a touch.
const editWithin = 2 * time.Minute

// editTeam returns an editor for the team of a plane. "signKey" is the value of --sign-key.
func (e *env) editTeam(ctx context.Context, p *operator.Plane, signKey string) (*teamEditor, error) {
	state, err := e.dirs.TeamState(p.Team().List.Team)
	if err != nil {
		return nil, err
	}
	t := &teamEditor{call: e.call, plane: p, key: &teamKey{orderKey{env: e, plane: p, file: signKey}}}
	t.Key = t.key
	if t.lock, err = os.OpenFile(filepath.Join(state, "edit.lock"), os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return nil, err
	}
	if err = filelock.Wait(ctx, t.lock, editWithin, 50*time.Millisecond); err == nil {
		err = t.begin(ctx)
	}
	if err != nil {
		t.close()
		return nil, fmt.Errorf("cannot change the team's directory: %w", err)
	}
	return t, nil
}

func (t *teamEditor) begin(ctx context.Context) error {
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
func (t *teamEditor) reread(ctx context.Context) (err error) {
	v := t.plane.Team()
	if t.Accepted, err = acceptTeam(ctx, operator.DirsOf(t.call.Getenv), v.List.Team, v.Dir, ""); err != nil {
		return err
	}
	return t.plane.FollowTeam(t.call, &t.Accepted.View)
}

// requireAdmin returns an error unless the editor's key may sign the next list.
func (t *teamEditor) requireAdmin() error {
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

// close can be called more than once.
func (t *teamEditor) close() {
	t.key.close()
	t.lock.Close()
}
