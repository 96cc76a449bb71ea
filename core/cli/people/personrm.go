package people

import (
	"context"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
)

func personRmCommand() *command.Command {
	var opts personOptions
	return &command.Command{
		Name:       "rm",
		ArgsUsage:  "NAME",
		Summary:    "remove a user or a pending invitation",
		Help:       "First give the user's machines to someone else with fleet transfer.",
		Flags:      command.JSONFlags(false),
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.name},
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runPersonRm(ctx, c, opts) }),
	}
}

func runPersonRm(ctx context.Context, c *factory.Call, opts personOptions) error {
	if err := checkName(opts.name); err != nil {
		return err
	}
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	change, err := client.RemovePerson(ctx, opts.name)
	if err != nil {
		return planeops.ExplainUnknownPerson(ctx, client, opts.name, err)
	}
	return printPersonChange(c.Call, change)
}
