package people

import (
	"context"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
)

func personLockCommand() *command.Command {
	var opts personOptions
	return &command.Command{
		Name:      "lock",
		ArgsUsage: "NAME",
		Summary:   "lock a user out immediately",
		Help: `The plane revokes the user's login sessions and tokens, and refuses their keys. Invitations that
they created or received become invalid. Their machines are not affected. After fleet person
unlock, they can log in again, but need new tokens.`,
		Flags:      command.JSONFlags(false),
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.name},
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runPersonLock(ctx, c, opts) }),
	}
}

func runPersonLock(ctx context.Context, c *factory.Call, opts personOptions) error {
	if err := checkName(opts.name); err != nil {
		return err
	}
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	change, err := client.LockPerson(ctx, opts.name)
	if err != nil {
		return planeops.ExplainUnknownPerson(ctx, client, opts.name, err)
	}
	return printPersonChange(c.Call, change)
}
