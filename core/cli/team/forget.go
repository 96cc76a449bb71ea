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

func forgetCommand() *command.Command {
	return &command.Command{
		Name:    "forget",
		Args:    "[DIR]",
		Summary: "stop using a team on this computer",
		Help: `fleet removes the links, pins and addresses that came from the team, and forgets which list of
members it has accepted. The directory and the machines do not change. To use the team again, you
confirm it again.`,
		Max: 1,
		Run: runForget,
	}
}

// runForget does not read the directory, which may be gone or invalid.
func runForget(ctx context.Context, c *command.Call) error {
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
	for _, p := range planes {
		if err := p.ForgetTeam(ctx); err != nil {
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
