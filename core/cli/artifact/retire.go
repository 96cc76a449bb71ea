package artifact

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/team"
)

func retireCommand() *command.Command {
	return &command.Command{
		Name:      "retire",
		ArgsUsage: "NAME",
		Summary:   "stop approving copies of a disk image",
		Help: `This retires every file that fleet image build NAME has written so far, and cannot be undone. It
takes effect on each workstation that receives the change, and a plane with a gate token refuses
the copies immediately. Machines that have already joined are not affected, and a copy can still
join with a file from fleet admit.`,
		MinArgs: 1,
		MaxArgs: 1,
		Flags:   command.JSONFlags(false),
		Run:     factory.AdaptRun(runRetire),
	}
}

func runRetire(ctx context.Context, c *factory.Call) error {
	p, err := c.Factory.Plane()
	if err != nil {
		return err
	}

	name := c.Arg(0)
	retired, err := team.RetireImages(ctx, factory.TeamDeps(c, p, ""), name)
	if err != nil && fault.Of(err).Code != wire.CodeNotFound {
		return err
	}

	// Continue even if the team does not know the image, because the plane may still have its join token.
	ended, planeErr := revokeJoinTokens(ctx, c, name)
	if err != nil && ended == 0 {
		return err
	}
	if planeErr != nil {
		c.Notef("fleet: warning: the plane may still accept approval requests from copies of the image: %s\nto block them, log in as an operator or an owner, and run: %s",
			planeErr, command.Quote("fleet", "image", "retire", name))
	}
	if ended > 0 {
		c.Notef("revoked %s at the plane", phrase.CountWithNoun(ended, "join token", "join tokens"))
	}

	if retired > 0 {
		c.Notef("retired %s in %s%s", phrase.CountWithNoun(retired, "image", "images"), p.Team().Dir,
			team.TextIfGit(p.Team(), "; commit the change to share it with your team"))
	}

	return showImages(ctx, c, p)
}

// revokeJoinTokens revokes the join tokens of all images with this name, and returns how many it revoked.
func revokeJoinTokens(ctx context.Context, c *factory.Call, name string) (ended int, err error) {
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return 0, err
	}
	return team.RevokeJoinTokens(ctx, client, name)
}
