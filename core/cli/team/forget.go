package team

import (
	"cmp"
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/cli/support/cmdflags"
	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

type forgetOptions struct {
	keepMachines bool
	discard      bool
	since        string
}

func forgetCommand() *command.Command {
	opts := new(forgetOptions)
	return command.WithDone(&command.Command{
		Name:       "forget",
		Standalone: true,
		Args:       "[DIR]",
		Summary:    "stop using a team on this computer",
		Help: `fleet removes the links, pins and addresses that came from the team, and forgets which list of
members it has accepted. The directory and the machines do not change. To use the team again, you
confirm it again. A computer that has joined with fleet login loses its copy of the directory, and
needs a new invitation.

Before you start a new team for the same machines, add --keep-machines. This computer then keeps
their links, addresses and labels, and the depot, and fleet team init takes them over. You confirm
SSH host keys again. After a theft, --since leaves out all that this computer got after that time.`,
		Max: 1,
		Flags: command.Flags{
			command.Bool(&opts.keepMachines, "keep-machines", "keep the team's machines and depot for a new team"),
			command.Bool(&opts.discard, "discard", "also drop the changes that the depot does not have yet"),
			command.String(&opts.since, "since", "", "with --keep-machines, drop all that has arrived since `TIME`: 2d, or 2026-01-31T08:00:00Z"),
		},
		Run: factory.Run(opts.run),
	})
}

// run does not read the directory, which may be gone or invalid.
func (opts *forgetOptions) run(ctx context.Context, c *factory.Call) error {
	if opts.since != "" && !opts.keepMachines {
		return fault.Usagef("--since needs --keep-machines")
	}
	since, err := planeops.ParseSince(opts.since, time.Now())
	if err != nil {
		return err
	}
	globals := cmdflags.GlobalsOf(c.Call)
	dir, err := forgottenDir(c, cmp.Or(c.Arg(0), globals.Team))
	if err != nil {
		return err
	}
	v, err := c.Factory.Dirs.TeamAt(dir)
	if err != nil {
		return err
	}
	planes, err := c.Factory.Dirs.PlanesOfTeam(dir, v)
	if err != nil {
		return err
	}
	if v == nil && len(planes) == 0 {
		return fault.New(fault.NotFound, "no_team", "this computer uses no team in %s", dir)
	}
	if team.Unstored(c.Factory.Dirs, v) > 0 && !opts.discard && !opts.keepMachines {
		return fault.New(fault.Refused, factory.CodeUnstored, "this computer has changes that the depot does not have yet").
			WithSteps(
				remedy.Fix("to store them", "team", "status"),
				remedy.Remove("or drop them with --discard").Destroying("the changes that only this computer has"),
			)
	}
	if !since.IsZero() {
		if v, err = goBack(ctx, c, v, planes, since); err != nil {
			return err
		}
	}
	if opts.keepMachines && v != nil && v.Settings != nil && v.Settings.Depot != nil {
		if err := c.Factory.Dirs.KeepDepot(v.Settings.Depot.Place()); err != nil {
			return err
		}
	}
	for _, p := range planes {
		if opts.keepMachines {
			err = p.Membership().ForgetKeepingMachines()
		} else {
			err = p.Membership().Forget(ctx)
		}
		if err != nil {
			return err
		}
	}
	if v == nil {
		return nil
	}
	state, err := c.Factory.Dirs.TeamState(v.List.Team)
	if err != nil {
		return err
	}
	return rmtree.Remove(state)
}

// goBack gives the planes the machines that the team had at a time, and returns the view of that time.
func goBack(ctx context.Context, c *factory.Call, v *teamdir.View, planes []*localstate.Plane, to time.Time) (*teamdir.View, error) {
	earlier, err := team.StateAt(c.Factory.Dirs, v, to)
	if err != nil {
		return nil, err
	}
	for _, p := range planes {
		if err := p.Membership().ReturnToMachines(ctx, earlier.All()); err != nil {
			return nil, err
		}
	}
	return &earlier.View, nil
}

// forgottenDir returns the directory that the person has typed, or else that of the current plane's team.
func forgottenDir(c *factory.Call, typed string) (string, error) {
	if typed != "" {
		return cmdflags.TeamDir(c.Call, typed)
	}
	var choice localstate.TeamChoice
	p, err := c.Factory.Dirs.OpenPlane(cmdflags.GlobalsOf(c.Call).Plane)
	if err == nil {
		choice, err = p.Membership().Choice()
	}
	if errors.Is(err, localstate.ErrNoPlane) || err == nil && choice.Dir == "" {
		return "", fault.New(fault.NotFound, "no_team", "this computer has chosen no team").WithSteps(remedy.Remove("if FLEET_TEAM has named one, run", "team", "forget", "DIR").
			Destroying("this computer's record of the team").WithPlaceholder())
	}
	return choice.Dir, err
}
