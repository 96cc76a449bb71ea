package teamcall

import (
	"context"
	"errors"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Session returns what package team needs of a command. "signKey" is the value of --sign-key.
func Session(c *command.Call, p *operator.Plane, signKey string) team.Session {
	return team.Session{
		Printer:    c,
		Quiet:      c.WantsJSON(),
		Dirs:       operator.DirsOf(c.Getenv),
		Plane:      p,
		Key:        &touchingKey{keyring.Key{Call: c, Plane: p, File: signKey}},
		Follow:     func(v *teamdir.View) error { return p.FollowTeam(c, v) },
		Choose:     func(v *teamdir.View, change func(*operator.TeamChoice)) error { return p.ChooseTeam(c, v, change) },
		LastRead:   &carrierOf(c).lastRead,
		BeforeEdit: func(ctx context.Context) error { return carrierOf(c).beforeEdit(ctx, p) },
	}
}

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
		WithSteps(
			remedy.Fix("to join a team", "login", "--invite-file", "FILE").WithPlaceholder(),
			remedy.Fix("to start a team", "team", "init", "DIR").WithPlaceholder(),
		)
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

// CheckMaySeal returns an error if the team's depot or a machine has a list that this computer lacks.
func CheckMaySeal(ctx context.Context, c *command.Call, p *operator.Plane, client *planeclient.Client) error {
	settings := p.Team().Settings
	if settings == nil || settings.Depot == nil || settings.Depot.Bucket != "" {
		return p.CheckLatestListOfTeam(ctx, client, nil)
	}
	d, err := operator.DepotAt(c, settings.Depot.Place())
	if err != nil {
		return err
	}
	defer d.Close()
	return p.CheckLatestListOfTeam(ctx, client, d)
}

// touchingKey asks for each touch of a security key.
type touchingKey struct{ keyring.Key }

func (k *touchingKey) Sign(message []byte, namespace string) ([]byte, error) {
	touch, err := k.NeedsTouch()
	if err != nil {
		return nil, err
	}
	if touch {
		k.Call.Notef("touch your security key to sign for the team")
	}
	return k.Key.Sign(message, namespace)
}
