package team

import (
	"cmp"
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

type forgetOptions struct {
	keepMachines          bool
	discardPendingUploads bool
	dropReceivedSince     string
}

func forgetCommand() *command.Command {
	opts := new(forgetOptions)
	return command.WithJSONDone(&command.Command{
		Name:       "forget",
		SkipsSetup: true,
		ArgsUsage:  "[DIR]",
		Summary:    "stop using a team on this workstation",
		Help: `fleet removes the links, pins and encryption keys that came from the team, and forgets which
member list it accepted. The team's directory and the machines are not changed. To use the team
again, you must confirm it again. A workstation that joined with fleet login loses its copy of
the directory, and needs a new invitation.

If you plan to create a new team for the same machines, add --keep-machines. This workstation
then keeps their links, encryption keys and labels, and the depot, and fleet team init imports
them. You must confirm SSH host keys again. After a key is stolen, use --since to drop
everything that this workstation received after that time.`,
		MaxArgs: 1,
		Flags: command.Flags{
			command.Bool(&opts.keepMachines, "keep-machines", "keep the team's machines and depot for a new team"),
			command.Bool(&opts.discardPendingUploads, "discard", "also discard changes that have not been uploaded to the depot"),
			command.String(&opts.dropReceivedSince, "since", "", "with --keep-machines, drop everything received since `TIME`: 2d, or 2026-01-31T08:00:00Z"),
		},
		Run: factory.AdaptRun(opts.run),
	})
}

// run implements fleet team forget. It does not read the team's directory, which may be missing or invalid.
func (opts *forgetOptions) run(ctx context.Context, c *factory.Call) error {
	if opts.dropReceivedSince != "" && !opts.keepMachines {
		return fault.Usagef("--since needs --keep-machines")
	}

	since, err := planeops.ParseSince(opts.dropReceivedSince, time.Now())
	if err != nil {
		return err
	}

	globals := cmdflags.GlobalsOf(c.Call)
	dir, err := dirToForget(c, cmp.Or(c.Arg(0), globals.TeamDir))
	if err != nil {
		return err
	}

	v, err := c.Factory.Dirs.CachedTeamView(dir)
	if err != nil {
		return err
	}

	planes, err := c.Factory.Dirs.PlanesOfTeam(dir, v)
	if err != nil {
		return err
	}
	if v == nil && len(planes) == 0 {
		return fault.New(fault.NotFound, "no_team", "this workstation does not use a team in %s", dir)
	}

	if team.CountPendingUploads(c.Factory.Dirs, v) > 0 && !opts.discardPendingUploads && !opts.keepMachines {
		return fault.New(fault.Refused, factory.CodeUnstored, "this workstation has changes that have not been uploaded to the depot").
			WithSteps(
				remedy.Fix("to upload them", "team", "status"),
				remedy.Remove("or drop them with --discard").Destroying("the changes that exist only on this workstation"),
			)
	}

	if !since.IsZero() {
		if v, err = rollBackLocalMachines(ctx, c, v, planes, since); err != nil {
			return err
		}
	}

	hasTeamDepot := v != nil && v.Settings != nil && v.Settings.Depot != nil
	if opts.keepMachines && hasTeamDepot {
		if err := c.Factory.Dirs.SaveDepot(v.Settings.Depot.Location()); err != nil {
			return err
		}
	}

	for _, p := range planes {
		if opts.keepMachines {
			err = p.Membership().LeaveKeepingMachines()
		} else {
			err = p.Membership().Leave(ctx)
		}
		if err != nil {
			return err
		}
	}

	if v == nil {
		return nil
	}

	state, err := c.Factory.Dirs.TeamStateDir(v.MemberList.TeamID)
	if err != nil {
		return err
	}

	return rmtree.Remove(state)
}

// rollBackLocalMachines resets each plane's local links and keys to the team's state at an earlier time, and returns the
// team's view as of that time.
func rollBackLocalMachines(ctx context.Context, c *factory.Call, v *teamdir.View, planes []*localstate.Plane, to time.Time) (*teamdir.View, error) {
	earlier, err := team.AcceptedStateAt(c.Factory.Dirs, v, to)
	if err != nil {
		return nil, err
	}
	for _, p := range planes {
		if err := p.Membership().ResetToEarlierEntries(ctx, earlier.AllMachines()); err != nil {
			return nil, err
		}
	}
	return &earlier.View, nil
}

// dirToForget returns the directory that the user has typed, or else that of the current plane's team.
func dirToForget(c *factory.Call, typed string) (string, error) {
	if typed != "" {
		return cmdflags.AbsTeamDir(c.Call, typed)
	}

	var choice localstate.TeamSettings
	p, err := c.Factory.Dirs.OpenPlane(cmdflags.GlobalsOf(c.Call).Plane)
	if err == nil {
		choice, err = p.Membership().Settings()
	}
	hasNoTeam := err == nil && choice.Dir == ""
	if errors.Is(err, localstate.ErrNoPlane) || hasNoTeam {
		return "", fault.New(fault.NotFound, "no_team", "no team is selected on this workstation").
			WithSteps(remedy.Remove("if you selected one with FLEET_TEAM, run", "team", "forget", "DIR").
				Destroying("this workstation's record of the team").WithPlaceholder())
	}

	return choice.Dir, err
}
