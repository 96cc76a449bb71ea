package people

import (
	"context"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
)

type personRoleOptions struct {
	name, role string
}

func personRoleCommand() *command.Command {
	var opts personRoleOptions
	return &command.Command{
		Name:      "role",
		ArgsUsage: "NAME member|operator|owner",
		Summary:   "change a user's role",
		Help: `The new role applies immediately, including to the user's tokens. Lowering a role revokes their
login sessions. Unless the new role is owner, invitations that they created or received become
invalid. Their machines, orders and SSH access are not affected.`,
		Flags:      command.JSONFlags(false),
		MinArgs:    2,
		MaxArgs:    2,
		Positional: []*string{&opts.name, &opts.role},
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runPersonRole(ctx, c, opts) }),
	}
}

func runPersonRole(ctx context.Context, c *factory.Call, opts personRoleOptions) error {
	if err := checkName(opts.name); err != nil {
		return err
	}
	if !wire.IsAssignableRole(opts.role) {
		return fault.Usagef("the role must be member, operator or owner, not %q", opts.role)
	}
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	change, err := client.SetRole(ctx, opts.name, opts.role)
	if err != nil {
		return planeops.ExplainUnknownPerson(ctx, client, opts.name, err)
	}
	return printPersonChange(c.Call, change)
}
