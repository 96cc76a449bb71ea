package team

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/workstation/operator"
)

// Confirm reads a directory, and has the person confirm its team if it is new to this computer. "invited" is the pin in the
// person's invitation, or "".
func Confirm(ctx context.Context, c *command.Call, dir string, invited teamlist.Digest) (*teamdir.View, error) {
	g := operator.GlobalsOf(c)
	admin := strings.TrimSuffix(g.TeamAdmin, "=")
	if admin != "" {
		if err := hostkey.CheckFingerprint(admin); err != nil {
			return nil, err
		}
	}
	if err := g.CheckTeamPin(); err != nil {
		return nil, err
	}
	pin := cmp.Or(g.TeamPin, string(invited), admin)
	origin, err := identify(dir, pin)
	if err != nil {
		return nil, err
	}
	if err := CheckOneTeam(c, nil, dir, origin.Team); err != nil {
		return nil, err
	}
	accepted, err := accept(ctx, operator.DirsOf(c.Getenv), origin.Team, dir, pin)
	if fault.CodeOf(err) == codeTeamUnconfirmed && c.Interactive() && !c.WantsJSON() {
		if err := askAboutAdmin(ctx, c, origin); err != nil {
			return nil, err
		}
		accepted, err = accept(ctx, operator.DirsOf(c.Getenv), origin.Team, dir, cmp.Or(string(origin.Pin), origin.Fingerprint))
	}
	if err != nil {
		return nil, err
	}
	return &accepted.View, nil
}

func askAboutAdmin(ctx context.Context, c *command.Call, origin teamdir.Origin) error {
	question := "Do you know this pin from another source (yes/no)? "
	if origin.Pin != "" {
		c.Notef("The directory says that %s has signed the team's latest list, with the pin %s.", origin.Admin, origin.Pin)
	} else {
		c.Notef("The directory says that %s started the team, with the key %s.", origin.Admin, origin.Fingerprint)
		question = "Do you know this fingerprint from another source (yes/no)? "
	}
	agreed, err := c.Confirm(ctx, question)
	if err != nil || agreed {
		return err
	}
	return fault.New(fault.Refused, codeTeamUnconfirmed, "the team was not confirmed")
}

// CheckOneTeam refuses a directory or a plane that this computer knows with a team other than "id". p can be nil.
func CheckOneTeam(c *command.Call, p *operator.Plane, dir, id string) error {
	dirs := []string{dir}
	if p != nil {
		choice, err := p.TeamChoice()
		if err != nil {
			return err
		}
		dirs = append(dirs, choice.Dir)
	}
	for _, dir := range slices.DeleteFunc(dirs, func(dir string) bool { return dir == "" }) {
		known, err := operator.DirsOf(c.Getenv).TeamAt(dir)
		if err != nil {
			return err
		}
		if known != nil && known.List.Team != id {
			return fault.New(fault.Refused, "other_team", "this computer already uses another team, in %s", dir).
				WithHint("if you have left that team, run: fleet team forget %s", command.Quote(dir))
		}
	}
	return nil
}

// EarlierChoice returns what the person decided about a team at any URL of its plane.
func EarlierChoice(c *command.Call, v *teamdir.View) (choice operator.TeamChoice) {
	planes, _ := operator.DirsOf(c.Getenv).PlanesOfTeam(v.Dir, v) // the person can decide again
	for _, p := range planes {
		if other, err := p.TeamChoice(); err == nil && len(other.SSHArgs)+len(other.Allowed) > 0 {
			choice = other
		}
	}
	return choice
}

// AddComputer lets this computer read the output of the team's orders.
func AddComputer(ctx context.Context, c *command.Call, p *operator.Plane, signKey string) error {
	key, err := operator.DirsOf(c.Getenv).DepotKey()
	if err != nil {
		return err
	}
	v := p.Team()
	has := func(person teamdir.Person) bool {
		return slices.Contains(person.Readers, key.Reader()) && v.HasComputer(person.Name, key.Reader())
	}
	if slices.ContainsFunc(v.People, has) {
		return nil
	}
	editor, err := Edit(ctx, c, p, signKey)
	if err != nil {
		return err
	}
	defer editor.Close()
	if err := editor.Add(editor.me.Name, teamdir.KindComputer, key.Reader()); err != nil {
		return err
	}
	if !c.WantsJSON() {
		c.Notef("added this computer to %s; commit that, so that it can read the output of your colleagues' orders", filepath.Join(p.Team().Dir, teamdir.PeopleDir))
	}
	return editor.reread(ctx)
}
