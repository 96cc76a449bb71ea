package host

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

type unlinkOptions struct {
	machine string
}

func unlinkCommand() *command.Command {
	var opts unlinkOptions
	return command.WithJSONDone(&command.Command{
		Name:       "unlink",
		ArgsUsage:  "MACHINE",
		Summary:    "remove a link",
		Help:       "This affects only your workstation. A link shared by your team comes back with the next change to the team's directory.",
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.machine},
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runUnlink(ctx, c, opts) }),
	})
}

func runUnlink(ctx context.Context, c *factory.Call, opts unlinkOptions) error {
	if err := lookup.CheckNameOrID(opts.machine); err != nil {
		return err
	}

	plane, links, err := loadLinks(c)
	if err != nil {
		return err
	}

	l, found, err := localstate.FindLink(links, opts.machine, true)
	if err != nil {
		return err
	}
	if !found {
		return fault.New(fault.NotFound, "no_destination", "no SSH destination is known for %q", opts.machine)
	}

	return plane.Links().Remove(ctx, l.MachineID)
}
