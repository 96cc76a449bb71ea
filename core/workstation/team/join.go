package team

import (
	"context"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// CheckNoOtherTeam returns an error if this workstation already uses the directory or the plane for a team other than "id".
// p can be nil.
func CheckNoOtherTeam(computer localstate.Dirs, p *localstate.Plane, dir, id string) error {
	dirs := []string{dir}
	if p != nil {
		choice, err := p.Membership().Settings()
		if err != nil {
			return err
		}
		dirs = append(dirs, choice.Dir)
	}

	for _, dir := range slices.DeleteFunc(dirs, func(dir string) bool { return dir == "" }) {
		known, err := computer.CachedTeamView(dir)
		if err != nil {
			return err
		}
		if known != nil && known.MemberList.TeamID != id {
			return fault.New(fault.Refused, "other_team", "this workstation already uses another team, in %s", dir).
				WithSteps(remedy.Remove("if you have left that team, run", "team", "forget", dir).
					Destroying("this workstation's record of the team"))
		}
	}

	return nil
}

// EarlierTeamSettings returns the SSH flags and link approvals that the user already set for this team, possibly under a
// different URL of its plane.
func EarlierTeamSettings(dirs localstate.Dirs, v *teamdir.View) (choice localstate.TeamSettings) {
	planes, _ := dirs.PlanesOfTeam(v.Dir, v) // on an error, the user just has to choose the settings again
	for _, p := range planes {
		if other, err := p.Membership().Settings(); err == nil && len(other.PersonalSSHArgs)+len(other.AllowedRiskyLinkParts) > 0 {
			choice = other
		}
	}
	return choice
}

// AddThisWorkstation adds this workstation's public age key to the team's directory, so that it can decrypt the output of
// colleagues' orders.
func AddThisWorkstation(ctx context.Context, deps Deps) error {
	key, err := deps.Dirs.LoadOrCreateDepotKey()
	if err != nil {
		return err
	}

	v := deps.Plane.Team()
	has := func(person teamdir.Person) bool {
		return slices.Contains(person.ReaderAgeKeys, key.PublicKey()) && v.PersonFileHasWorkstation(person.Name, key.PublicKey())
	}
	if slices.ContainsFunc(v.People, has) {
		return nil
	}

	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()

	if err := editor.WriteKeyAddition(editor.signingMember.Name, teamdir.KindComputer, key.PublicKey()); err != nil {
		return err
	}

	deps.remindToCommit("added this workstation to %s; commit the change so that it can read the output of your colleagues' orders",
		filepath.Join(deps.Plane.Team().Dir, teamdir.PeopleDir))
	return editor.reloadAndApplyView(ctx)
}
