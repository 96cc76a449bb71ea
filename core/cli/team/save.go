package team

import (
	"context"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

type saveOptions struct {
	includeLocalState bool
	discard           bool
	yes               bool
	signKey           string
}

func saveCommand() *command.Command {
	opts := new(saveOptions)
	return &command.Command{
		Name:    "save",
		Summary: "write pending changes to the team's directory",
		Help: `Commands save their changes automatically. Use this command if that failed, for example because
your key was not available. It also saves the encryption keys of machines that joined with an
admission file from this workstation, and encrypts the team's key for colleagues' new
workstations.`,
		Flags: command.JSONFlags(false).With(
			command.Bool(&opts.includeLocalState, "all", "also write data that only this workstation has, and files missing from the directory"),
			command.Bool(&opts.discard, "discard", "keep the changes on this workstation without saving them"),
			command.Bool(&opts.yes, "yes", "sign removals made by a key that has left the team, without prompting"),
			keyring.SignKeyFlag(&opts.signKey),
		),
		Run: factory.AdaptRun(opts.run),
	}
}

func (opts *saveOptions) run(ctx context.Context, c *factory.Call) error {
	if opts.includeLocalState && opts.discard {
		return fault.Usagef("cannot use --all with --discard")
	}

	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}

	if opts.discard {
		changes, readErr := p.TeamChangeQueue().All()
		err = p.TeamChangeQueue().Remove(changes...)
		if readErr != nil {
			err = readErr
		}
	} else {
		err = opts.save(ctx, c, p)
	}
	if err != nil {
		return err
	}

	return uploadAndPrintSummary(c, p, "")
}

func (opts *saveOptions) save(ctx context.Context, c *factory.Call, p *localstate.Plane) error {
	if opts.includeLocalState {
		if err := team.RestoreAcceptedFiles(ctx, factory.TeamDeps(c, p, opts.signKey)); err != nil {
			return err
		}
		if err := team.QueueUnsharedState(p); err != nil {
			return err
		}
	}

	confirm := func() (bool, error) { return opts.confirmReSigningRemovals(ctx, c.Call) }
	if err := team.SignLapsedRemovals(ctx, factory.TeamDeps(c, p, opts.signKey), confirm); err != nil {
		return err
	}

	fetchAdmittedMachineKeys(ctx, c, p)
	if err := team.SavePendingChanges(ctx, factory.TeamDeps(c, p, opts.signKey)); err != nil {
		return err
	}

	if err := team.AddThisWorkstation(ctx, factory.TeamDeps(c, p, opts.signKey)); err != nil {
		return err
	}
	if err := team.ShareTeamKeys(ctx, factory.TeamDeps(c, p, ""), opts.includeLocalState); err != nil || !opts.includeLocalState {
		return err
	}

	return team.ResyncAllFiles(ctx, factory.TeamDeps(c, p, opts.signKey))
}

func (opts *saveOptions) confirmReSigningRemovals(ctx context.Context, c *command.Call) (bool, error) {
	switch {
	case opts.yes:
		return true, nil
	case c.Interactive() && !c.WantsJSON():
		return c.Confirm(ctx, "Sign them for the team (yes/no)? ")
	}
	c.Notef("fleet: to sign them for the team, run: fleet team save --yes")
	return false, nil
}

// fetchAdmittedMachineKeys fetches the encryption keys of the machines that were admitted in advance and have since joined.
func fetchAdmittedMachineKeys(ctx context.Context, c *factory.Call, p *localstate.Plane) {
	ids := p.Admissions().MachinesWithUnknownKey()
	if len(ids) == 0 {
		return
	}

	_, client, err := c.Factory.ConnectPlaneWithoutPrompt()
	if err != nil {
		c.Notef("fleet: cannot get the encryption keys of admitted machines: %s", fault.Of(err).Msg)
		return
	}

	opener := batch.NewFinder(p, client, batchcmd.NewStderrPrinter(c.Call))
	for _, id := range ids {
		if err := opener.LearnKeyAfterJoin(ctx, id); err != nil {
			c.Notef("fleet: %s: %s", id, fault.Of(err).Msg)
		}
	}
}
