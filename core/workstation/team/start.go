package team

import (
	"context"
	"errors"
	"fmt"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Start creates a team in a directory, with the user as its administrator. It adds the machines and settings that this
// workstation already knows.
func Start(ctx context.Context, s Session, dir string) error {
	if err := checkNewTeam(s, dir); err != nil {
		return err
	}
	pin, err := createList(ctx, s, dir)
	if err != nil {
		return err
	}
	return finishStart(ctx, s, dir, string(pin))
}

// StartOrResume is like Start, but is safe to repeat: it finishes an interrupted Start, and accepts a team that is
// already complete.
func StartOrResume(ctx context.Context, s Session, dir string) error {
	choice, err := s.Plane.Membership().Choice()
	if err != nil {
		return err
	}
	begun, err := teamdir.Read(dir, &teamdir.Accepted{View: teamdir.View{Anchor: s.Plane.Login().Key()}})
	isOwnAndEmpty := err == nil && begun.View.List.Number == 1 && begun.View.Settings == nil
	wasInterrupted := choice.Dir == "" && isOwnAndEmpty
	if choice.Dir != dir && !wasInterrupted {
		return Start(ctx, s, dir)
	}
	return finishStart(ctx, s, dir, s.Plane.Login().Key())
}

// finishStart selects the new team for this plane, and saves this workstation's machines and settings to its directory.
// See Accept for "pin".
func finishStart(ctx context.Context, s Session, dir, pin string) error {
	if err := Read(ctx, s.Dirs, dir, pin); err != nil {
		return err
	}

	v, err := s.Dirs.TeamAt(dir)
	if err != nil {
		return err
	}

	if s.NoKeyBackup {
		if err := keepDeclined(s.Dirs, v.List.Team, true); err != nil {
			return err
		}
	}

	if err := s.Choose(v, func(choice *localstate.TeamChoice) { choice.Dir = dir }); err != nil {
		return err
	}

	if v.Settings == nil && v.WantsDepot() {
		if err := queueFirstFiles(ctx, s); err != nil {
			return err
		}
	}

	if err := NoteEverything(s.Plane); err != nil {
		return err
	}
	if err := Save(ctx, s); err != nil {
		return fault.Of(err).WithSteps(remedy.Fix("the team was created, but its directory is incomplete; to finish it, run", "team", "save"))
	}

	return nil
}

// queueFirstFiles queues the files that teamdir.Create wrote for upload to the depot.
func queueFirstFiles(ctx context.Context, s Session) error {
	editor, err := OpenEditor(ctx, s)
	if err != nil {
		return err
	}
	defer editor.Close()
	return editor.outbox.AddAccepted(editor.Accepted)
}

func checkNewTeam(s Session, dir string) error {
	if wire.CheckName(s.Plane.Login().Person()) != nil {
		return fault.New(fault.NeedPerson, wire.CodeLoginRequired, "only a logged-in user can create a team").WithSteps(remedy.Fix("", "login", s.Plane.URL()))
	}
	if _, err := teamdir.Identify(dir, ""); !errors.Is(err, teamdir.ErrNoTeam) {
		if IsOfOtherPlane(s.Dirs, s.Plane, dir) {
			return fault.New(fault.Refused, "exists", "%s already contains a team for another plane", dir).
				WithSteps(remedy.Fix("each plane needs its own directory", "team", "init", s.Plane.TeamDirBeside(dir), "--plane", s.Plane.URL()))
		}
		return fault.New(fault.Refused, "exists", "%s already contains a team", dir).WithSteps(remedy.Fix("to join it, run", "team", "use", dir))
	}
	return CheckOneTeam(s.Dirs, s.Plane, dir, "")
}

// createList writes the team's first member list, and returns its pin.
func createList(ctx context.Context, s Session, dir string) (teamlist.Digest, error) {
	key := s.Key
	defer key.Close()

	public, err := key.PublicKey()
	if err != nil {
		return "", err
	}

	signer := signerfile.FullSigner(public)
	admin := teamlist.Member{Name: s.Plane.Login().Person(), Admin: true, Keys: []string{teamdir.KeyLine(signer, s.Plane.Login().Person())}}
	computer, err := s.Dirs.DepotKey()
	if err != nil {
		return "", err
	}

	chosen, err := s.Dirs.Depot()
	if err != nil {
		return "", err
	}

	pin, err := teamdir.Create(dir, admin, computer.PublicKey(), carrierFor(ctx, s, chosen), key)
	if err != nil {
		return "", fmt.Errorf("cannot create the team's directory: %w", err)
	}

	return pin, nil
}

// IsOfOtherPlane reports whether this workstation uses the team in "dir" with a plane other than p.
func IsOfOtherPlane(dirs localstate.Dirs, p *localstate.Plane, dir string) bool {
	own, ownErr := p.Membership().Choice()
	users, usersErr := dirs.PlanesOfTeam(dir, nil)
	return ownErr == nil && usersErr == nil && own.Dir != dir && len(users) > 0
}
