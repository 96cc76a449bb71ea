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

// Init creates a team in a directory, with the user as its administrator. It adds the machines and settings that this
// workstation already knows.
func Init(ctx context.Context, deps Deps, dir string) error {
	if err := checkCanCreateTeam(deps, dir); err != nil {
		return err
	}
	pin, err := writeFirstList(ctx, deps, dir)
	if err != nil {
		return err
	}
	return selectAndPopulateTeam(ctx, deps, dir, string(pin))
}

// InitOrResume is like Init, but is safe to repeat: it finishes an interrupted Init, and accepts a team that is
// already complete.
func InitOrResume(ctx context.Context, deps Deps, dir string) error {
	choice, err := deps.Plane.Membership().Settings()
	if err != nil {
		return err
	}
	begun, err := teamdir.ReadAndVerify(dir, &teamdir.AcceptedState{View: teamdir.View{TrustAnchor: deps.Plane.Login().KeyFingerprint()}})
	isOwnAndEmpty := err == nil && begun.View.MemberList.SequenceNumber == 1 && begun.View.Settings == nil
	wasInterrupted := choice.Dir == "" && isOwnAndEmpty
	if choice.Dir != dir && !wasInterrupted {
		return Init(ctx, deps, dir)
	}
	return selectAndPopulateTeam(ctx, deps, dir, deps.Plane.Login().KeyFingerprint())
}

// selectAndPopulateTeam selects the new team for this plane, and saves this workstation's machines and settings to its directory.
// See Accept for "pin".
func selectAndPopulateTeam(ctx context.Context, deps Deps, dir, pin string) error {
	if err := AcceptDir(ctx, deps.Dirs, dir, pin); err != nil {
		return err
	}

	v, err := deps.Dirs.CachedTeamView(dir)
	if err != nil {
		return err
	}

	if deps.NoKeyBackup {
		if err := saveBackupDeclined(deps.Dirs, v.MemberList.TeamID, true); err != nil {
			return err
		}
	}

	if err := deps.UpdateTeamSettings(v, func(choice *localstate.TeamSettings) { choice.Dir = dir }); err != nil {
		return err
	}

	if v.Settings == nil && v.HasDepotCarrier() {
		if err := queueInitialUpload(ctx, deps); err != nil {
			return err
		}
	}

	if err := QueueUnsharedState(deps.Plane); err != nil {
		return err
	}
	if err := SavePendingChanges(ctx, deps); err != nil {
		return fault.Of(err).WithSteps(remedy.Fix("the team was created, but its directory is incomplete; to finish it, run", "team", "save"))
	}

	return nil
}

// queueInitialUpload queues the files that teamdir.Create wrote for upload to the depot.
func queueInitialUpload(ctx context.Context, deps Deps) error {
	editor, err := OpenEditor(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()
	return editor.outbox.AddAllAcceptedFiles(editor.Accepted)
}

func checkCanCreateTeam(deps Deps, dir string) error {
	if wire.CheckName(deps.Plane.Login().Person()) != nil {
		return fault.New(fault.NeedPerson, wire.CodeLoginRequired, "only a logged-in user can create a team").
			WithSteps(remedy.Fix("", "login", deps.Plane.URL()))
	}
	if _, err := teamdir.Identify(dir, ""); !errors.Is(err, teamdir.ErrNoTeam) {
		if BelongsToOtherPlane(deps.Dirs, deps.Plane, dir) {
			return fault.New(fault.Refused, "exists", "%s already contains a team for another plane", dir).
				WithSteps(remedy.Fix("each plane needs its own directory", "team", "init", deps.Plane.SuggestOtherTeamDir(dir), "--plane", deps.Plane.URL()))
		}
		return fault.New(fault.Refused, "exists", "%s already contains a team", dir).WithSteps(remedy.Fix("to join it, run", "team", "use", dir))
	}
	return CheckNoOtherTeam(deps.Dirs, deps.Plane, dir, "")
}

// writeFirstList writes the team's first member list, and returns its pin.
func writeFirstList(ctx context.Context, deps Deps, dir string) (teamlist.Digest, error) {
	key := deps.SigningKey
	defer key.Close()

	public, err := key.PublicKey()
	if err != nil {
		return "", err
	}

	signer := signerfile.FullAccessSigner(public)
	admin := teamlist.Member{Name: deps.Plane.Login().Person(), Admin: true, Keys: []string{teamdir.FormatKeyLine(signer, deps.Plane.Login().Person())}}
	computer, err := deps.Dirs.LoadOrCreateDepotKey()
	if err != nil {
		return "", err
	}

	chosen, err := deps.Dirs.SavedDepotLocation()
	if err != nil {
		return "", err
	}

	carrier, err := chooseCarrier(ctx, deps, chosen)
	if err != nil {
		return "", err
	}

	pin, err := teamdir.Create(dir, admin, computer.PublicKey(), carrier, key)
	if err != nil {
		return "", fmt.Errorf("cannot create the team's directory: %w", err)
	}

	return pin, nil
}

// BelongsToOtherPlane reports whether this workstation uses the team in "dir" with a plane other than p.
func BelongsToOtherPlane(dirs localstate.Dirs, p *localstate.Plane, dir string) bool {
	own, ownErr := p.Membership().Settings()
	users, usersErr := dirs.PlanesOfTeam(dir, nil)
	if ownErr != nil || usersErr != nil {
		return false
	}
	return own.Dir != dir && len(users) > 0
}
