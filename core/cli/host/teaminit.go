package host

import (
	"context"
	"errors"
	"fmt"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/team/directory"
)

type teamInitOptions struct {
	dir     string
	signKey string
}

func teamInitCommand(b Build) *command.Command {
	opts := new(teamInitOptions)
	return &command.Command{
		Name:    "init",
		Args:    "DIR",
		Summary: "start a team, with you as its administrator",
		Help: `fleet writes your plane, your depot and the machines that this computer knows into DIR, and uses
DIR from then on. Commit the directory, and add your colleagues with fleet team add.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.dir},
		Flags:      command.JSONFlags(false).With(signKeyFlag(&opts.signKey)),
		Run:        withEnv(b, opts.run),
	}
}

func (opts *teamInitOptions) run(ctx context.Context, e *env, c *command.Call) error {
	dir, err := operator.TeamDir(c, opts.dir)
	if err != nil {
		return err
	}
	p, err := operator.PlaneWithoutTeam(c)
	if err != nil {
		return err
	}
	if err := checkNewTeam(e, p, dir); err != nil {
		return err
	}
	admin, err := opts.create(e, p, dir)
	if err != nil {
		return err
	}
	if err := readTeam(ctx, c, dir, admin); err != nil {
		return err
	}
	v, err := e.dirs.TeamAt(dir)
	if err != nil {
		return err
	}
	if err := p.ChooseTeam(c, v, func(choice *operator.TeamChoice) { choice.Dir = dir }); err != nil {
		return err
	}
	if err := noteEverything(p); err != nil {
		return err
	}
	if err := e.saveTeam(ctx, p, opts.signKey); err != nil {
		return fault.Of(err).WithHint("the team exists, but its directory is not complete; to finish it, run: fleet team save")
	}
	if err := e.addComputer(ctx, p, opts.signKey); err != nil {
		return err
	}
	return printTeam(c, p, "Commit the directory. To add a colleague, run: fleet team add NAME --key FILE")
}

func checkNewTeam(e *env, p *operator.Plane, dir string) error {
	if wire.CheckName(p.Person()) != nil {
		return fault.New(fault.NeedPerson, wire.CodeLoginRequired, "only a person who has logged in can start a team").WithHint("fleet login %s", command.Quote(p.URL()))
	}
	if _, err := directory.Identify(dir); !errors.Is(err, directory.ErrNoTeam) {
		return fault.New(fault.Refused, "exists", "%s already has a team", dir).WithHint("to join it, run: fleet team use %s", command.Quote(dir))
	}
	return checkOneTeam(e, p, dir, "")
}

// create writes the first list, and returns the fingerprint of the key that has signed it.
func (opts *teamInitOptions) create(e *env, p *operator.Plane, dir string) (string, error) {
	key := &teamKey{orderKey{env: e, plane: p, file: opts.signKey}}
	defer key.close()
	public, err := key.public()
	if err != nil {
		return "", err
	}
	signer := signerfile.Of(public)
	admin := team.Member{Name: p.Person(), Admin: true, Keys: []string{directory.KeyLine(signer, p.Person())}}
	if err := directory.Create(dir, admin, key); err != nil {
		return "", fmt.Errorf("cannot create the team's directory: %w", err)
	}
	return signer.Fingerprint, nil
}
