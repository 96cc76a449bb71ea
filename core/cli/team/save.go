package team

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
)

type saveOptions struct {
	all     bool
	discard bool
	signKey string
}

func saveCommand() *command.Command {
	opts := new(saveOptions)
	return &command.Command{
		Name:    "save",
		Summary: "write the changes that the team's directory does not have yet",
		Help: `Commands save their changes by themselves. Use this command if that has failed, for example because
your key was not available. It also saves the addresses of machines that have joined with an
admission from this computer, and seals the team's key for colleagues' new computers.`,
		Flags: command.JSONFlags(false).With(
			command.Bool(&opts.all, "all", "also write what only this computer knows, and the files that the directory has lost"),
			command.Bool(&opts.discard, "discard", "keep the changes on this computer, and do not save them"),
			keyring.Flag(&opts.signKey),
		),
		Run: opts.run,
	}
}

func (opts *saveOptions) run(ctx context.Context, c *command.Call) error {
	if opts.all && opts.discard {
		return fault.Usagef("--all and --discard exclude each other")
	}
	p, err := team.Plane(c)
	if err != nil {
		return err
	}
	if opts.discard {
		changes, readErr := p.TeamChanges()
		err = cmp.Or(readErr, p.DropTeamChanges(changes...))
	} else {
		err = opts.save(ctx, c, p)
	}
	if err != nil {
		return err
	}
	return printTeam(c, p, "")
}

func (opts *saveOptions) save(ctx context.Context, c *command.Call, p *operator.Plane) error {
	if opts.all {
		if err := cmp.Or(team.Restore(ctx, c, p, opts.signKey), team.NoteEverything(p)); err != nil {
			return err
		}
	}
	team.LearnAdmitted(ctx, c, p)
	if err := team.Save(ctx, c, p, opts.signKey); err != nil {
		return err
	}
	if err := team.AddComputer(ctx, c, p, opts.signKey); err != nil {
		return err
	}
	return team.ShareKey(ctx, c, p, opts.all)
}
