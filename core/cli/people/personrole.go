package people

import (
	"context"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

type personRoleOptions struct {
	name, role string
}

func personRoleCommand() *command.Command {
	var opts personRoleOptions
	return &command.Command{
		Name:    "role",
		Args:    "NAME member|operator|owner",
		Summary: "give a person another role",
		Help: `The role applies at once, also to the person's tokens. A lower role ends their login
sessions. Unless the role is owner, invitations that they made or received become invalid.
Their machines, their orders and their SSH access stay.`,
		Flags:      command.JSONFlags(false),
		Min:        2,
		Max:        2,
		Positional: []*string{&opts.name, &opts.role},
		Run:        factory.Run(func(ctx context.Context, c *factory.Call) error { return runPersonRole(ctx, c, opts) }),
	}
}

func runPersonRole(ctx context.Context, c *factory.Call, opts personRoleOptions) error {
	if err := checkName(opts.name); err != nil {
		return err
	}
	if !wire.IsRole(opts.role) {
		return fault.Usagef("the role must be member, operator or owner, not %q", opts.role)
	}
	_, client, err := c.Factory.Connect()
	if err != nil {
		return err
	}

	change, err := client.SetRole(ctx, opts.name, opts.role)
	if err != nil {
		return planeops.UnknownPerson(ctx, client, opts.name, err)
	}
	return printPersonChange(c.Call, change)
}
