package people

import (
	"context"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
)

func personLockCommand() *command.Command {
	var opts personOptions
	return &command.Command{
		Name:    "lock",
		Args:    "NAME",
		Summary: "lock a person out at once",
		Help: `The person's login sessions and tokens end, and the plane refuses their keys. Invitations that
they made or received become invalid. Their machines stay. After fleet person unlock, they
can log in again and need new tokens.`,
		Flags:      command.JSONFlags(false),
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.name},
		Run:        factory.Run(func(ctx context.Context, c *factory.Call) error { return runPersonLock(ctx, c, opts) }),
	}
}

func runPersonLock(ctx context.Context, c *factory.Call, opts personOptions) error {
	if err := checkName(opts.name); err != nil {
		return err
	}
	_, client, err := c.Factory.Connect()
	if err != nil {
		return err
	}

	change, err := client.LockPerson(ctx, opts.name)
	if err != nil {
		return planeops.UnknownPerson(ctx, client, opts.name, err)
	}
	return printPersonChange(c.Call, change)
}
