package people

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
)

type tokenRmOptions struct {
	name string
}

func tokenRmCommand() *command.Command {
	var opts tokenRmOptions
	return command.WithJSONDone(&command.Command{
		Name:       "rm",
		ArgsUsage:  "NAME",
		Summary:    "remove a token",
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.name},
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runTokenRm(ctx, c, opts) }),
	})
}

func runTokenRm(ctx context.Context, c *factory.Call, opts tokenRmOptions) error {
	if err := checkName(opts.name); err != nil {
		return err
	}

	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	deleted, err := client.DeleteToken(ctx, opts.name)
	if deleted.CancelledOrders > 0 {
		c.Notef("cancelled orders: %d", deleted.CancelledOrders)
	}

	return err
}
