package team

import (
	"cmp"
	"context"
	"errors"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/core/workstation/operator"
)

type forgetOptions struct {
	keepMachines bool
}

func forgetCommand() *command.Command {
	opts := new(forgetOptions)
	return command.WithDone(&command.Command{
		Name:    "forget",
		Args:    "[DIR]",
		Summary: "stop using a team on this computer",
		Help: `fleet removes the links, pins and addresses that came from the team, and forgets which list of
members it has accepted. The directory and the machines do not change. To use the team again, you
confirm it again.

Before you start a new team for the same machines, add --keep-machines. This computer then keeps
their links, addresses and labels, and the depot, and fleet team init takes them over. You confirm
SSH host keys again.`,
		Max:   1,
		Flags: command.Flags{command.Bool(&opts.keepMachines, "keep-machines", "keep the team's machines and depot for a new team")},
		Run:   opts.run,
	})
}

// run does not read the directory, which may be gone or invalid.
func (opts *forgetOptions) run(ctx context.Context, c *command.Call) error {
	globals := operator.GlobalsOf(c)
	dir, err := forgottenDir(c, cmp.Or(c.Arg(0), globals.Team))
	if err != nil {
		return err
	}
	v, err := operator.DirsOf(c.Getenv).TeamAt(dir)
	if err != nil {
		return err
	}
	planes, err := operator.DirsOf(c.Getenv).PlanesOfTeam(dir, v)
	if err != nil {
		return err
	}
	if v == nil && len(planes) == 0 {
		return fault.New(fault.NotFound, "no_team", "this computer uses no team in %s", dir)
	}
	if opts.keepMachines && v != nil && v.Settings != nil && v.Settings.Depot != nil {
		if err := operator.DirsOf(c.Getenv).KeepDepot(v.Settings.Depot.Place()); err != nil {
			return err
		}
	}
	for _, p := range planes {
		if opts.keepMachines {
			err = p.ForgetTeamKeepingMachines()
		} else {
			err = p.ForgetTeam(ctx)
		}
		if err != nil {
			return err
		}
	}
	if v == nil {
		return nil
	}
	state, err := operator.DirsOf(c.Getenv).TeamState(v.List.Team)
	if err != nil {
		return err
	}
	return rmtree.Remove(state)
}

// forgottenDir returns the directory that the person has typed, or else that of the current plane's team.
func forgottenDir(c *command.Call, typed string) (string, error) {
	if typed != "" {
		return operator.TeamDir(c, typed)
	}
	var choice operator.TeamChoice
	p, err := operator.DirsOf(c.Getenv).OpenPlane(operator.GlobalsOf(c).Plane)
	if err == nil {
		choice, err = p.TeamChoice()
	}
	if errors.Is(err, operator.ErrNoPlane) || err == nil && choice.Dir == "" {
		return "", fault.New(fault.NotFound, "no_team", "this computer has chosen no team").WithHint("if FLEET_TEAM has named one, run: fleet team forget DIR")
	}
	return choice.Dir, err
}
