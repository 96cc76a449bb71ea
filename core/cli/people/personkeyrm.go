package people

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
)

type personKeyRmOptions struct {
	name, fingerprint string
}

func personKeyRmCommand() *command.Command {
	var opts personKeyRmOptions
	return &command.Command{
		Name:       "rm",
		ArgsUsage:  "NAME FINGERPRINT",
		Summary:    "remove a key, and revoke the login sessions created with it",
		Flags:      command.JSONFlags(false),
		MinArgs:    2,
		MaxArgs:    2,
		Positional: []*string{&opts.name, &opts.fingerprint},
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runPersonKeyRm(ctx, c, opts) }),
	}
}

func (o personKeyRmOptions) check() error {
	if err := checkName(o.name); err != nil {
		return err
	}
	return checkFingerprint(o.fingerprint, o.name)
}

func runPersonKeyRm(ctx context.Context, c *factory.Call, opts personKeyRmOptions) error {
	if err := opts.check(); err != nil {
		return err
	}
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	change, err := client.RemovePersonKey(ctx, opts.name, opts.fingerprint)
	if err != nil {
		return err
	}
	return printPersonChange(c.Call, change)
}
