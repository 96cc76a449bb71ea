package artifact

import (
	"context"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
)

// ImageCommand returns fleet image. Its subcommands also exist as fleet artifact bundle --image, fleet artifact images
// and fleet artifact retire.
func ImageCommand(b installenv.Build) *command.Command {
	list := imagesCommand()
	list.Name = "ls"
	return &command.Command{
		Name:               "image",
		Summary:            "prepare disk images whose copies join automatically",
		ExternalMayReplace: true,
		Sub:                []*command.Command{buildImageCommand(b), list, retireCommand()},
	}
}

func buildImageCommand(b installenv.Build) *command.Command {
	opts := new(bundleOptions)
	return &command.Command{
		Name:      "build",
		ArgsUsage: "NAME",
		Summary:   "write the installer that adds the agent to a disk image",
		Help: `While building the image, run sh fleet-join.sh --at-boot as root. Each copy of the image then
waits for fleet approve, and identifies itself by its firmware serial number or by the output of
--serial-command CMD.

Keep the file secret: it contains a new key and a join token. The key alone cannot admit a
machine. Images require a team.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.imageName},
		Flags:      opts.flags(),
		Run: factory.AdaptRun(installenv.WithEnv(b, func(ctx context.Context, e *installenv.Env, c *factory.Call) error {
			if opts.imageName == "" {
				return fault.Usagef("the image name is empty")
			}
			return opts.run(ctx, e, c)
		})),
	}
}
