package team

import (
	"context"
	"errors"
	"fmt"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
)

// Start creates a team in a directory, with the person as its administrator and with all that this computer knows.
func Start(ctx context.Context, c *command.Call, p *operator.Plane, dir, signKey string) error {
	if err := checkNewTeam(c, p, dir); err != nil {
		return err
	}
	pin, err := createList(c, p, dir, signKey)
	if err != nil {
		return err
	}
	return finishStart(ctx, c, p, dir, string(pin), signKey)
}

// StartOrResume is like Start with the login key. It also finishes a start that was interrupted, and changes nothing after
// one that is complete.
func StartOrResume(ctx context.Context, c *command.Call, p *operator.Plane, dir string) error {
	choice, err := p.TeamChoice()
	if err != nil {
		return err
	}
	begun, err := teamdir.Read(dir, &teamdir.Accepted{View: teamdir.View{Anchor: p.Key()}})
	isOwnAndEmpty := err == nil && begun.View.List.Number == 1 && begun.View.Settings == nil
	if choice.Dir != dir && (choice.Dir != "" || !isOwnAndEmpty) {
		return Start(ctx, c, p, dir, "")
	}
	return finishStart(ctx, c, p, dir, p.Key(), "")
}

// finishStart chooses the team in a directory, and writes what this computer knows into it. "pin" is as for read.
func finishStart(ctx context.Context, c *command.Call, p *operator.Plane, dir, pin, signKey string) error {
	if err := read(ctx, c, dir, pin); err != nil {
		return err
	}
	v, err := operator.DirsOf(c.Getenv).TeamAt(dir)
	if err != nil {
		return err
	}
	if err := p.ChooseTeam(c, v, func(choice *operator.TeamChoice) { choice.Dir = dir }); err != nil {
		return err
	}
	if err := NoteEverything(p); err != nil {
		return err
	}
	if err := Save(ctx, c, p, signKey); err != nil {
		return fault.Of(err).WithHint("the team exists, but its directory is not complete; to finish it, run: fleet team save")
	}
	return nil
}

func checkNewTeam(c *command.Call, p *operator.Plane, dir string) error {
	if wire.CheckName(p.Person()) != nil {
		return fault.New(fault.NeedPerson, wire.CodeLoginRequired, "only a person who has logged in can start a team").WithHint("fleet login %s", command.Quote(p.URL()))
	}
	if _, err := teamdir.Identify(dir, ""); !errors.Is(err, teamdir.ErrNoTeam) {
		return fault.New(fault.Refused, "exists", "%s already has a team", dir).WithHint("to join it, run: fleet team use %s", command.Quote(dir))
	}
	return CheckOneTeam(c, p, dir, "")
}

// createList writes the first list, and returns its pin.
func createList(c *command.Call, p *operator.Plane, dir, signKey string) (teamlist.Digest, error) {
	key := &signingKey{keyring.Key{Call: c, Plane: p, File: signKey}}
	defer key.Close()
	public, err := key.PublicKey()
	if err != nil {
		return "", err
	}
	signer := signerfile.Of(public)
	admin := teamlist.Member{Name: p.Person(), Admin: true, Keys: []string{teamdir.KeyLine(signer, p.Person())}}
	computer, err := operator.DirsOf(c.Getenv).DepotKey()
	if err != nil {
		return "", err
	}
	pin, err := teamdir.Create(dir, admin, computer.Reader(), key)
	if err != nil {
		return "", fmt.Errorf("cannot create the team's directory: %w", err)
	}
	return pin, nil
}
