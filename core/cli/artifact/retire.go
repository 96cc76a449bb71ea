package artifact

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/team/teamcall"
	"fleet.example/fleet/core/workstation/view"
)

func retireCommand() *command.Command {
	return &command.Command{
		Name:    "retire",
		Args:    "NAME",
		Summary: "approve no more copies of a disk image",
		Help: `This retires every file that fleet artifact bundle --image NAME has written so far, and cannot
be undone. It counts on each computer that has pulled the team's directory. Machines that have
joined are not affected, and a copy can still join with a file from fleet admit.`,
		Min:   1,
		Max:   1,
		Flags: command.JSONFlags(false),
		Run:   runRetire,
	}
}

func runRetire(ctx context.Context, c *command.Call) error {
	p, err := operator.KnownPlane(c)
	if err != nil {
		return err
	}
	retired, err := team.RetireImages(ctx, teamcall.Session(c, p, ""), c.Arg(0))
	if err != nil {
		return err
	}
	if retired > 0 {
		c.Notef("retired %s in %s; commit that for your team", view.Count(retired, "image", "images"), p.Team().Dir)
	}
	return showImages(ctx, c, p)
}
