package plugin

import (
	"context"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
)

type removeOptions struct {
	plugin     string
	systemWide bool
}

func removeCommand(b installenv.Build) *command.Command {
	opts := new(removeOptions)
	return command.WithJSONDone(&command.Command{
		Name:       "rm",
		ArgsUsage:  "PLUGIN",
		Summary:    "remove a vendor's plugin",
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.plugin},
		Flags:      command.Flags{command.Bool(&opts.systemWide, systemFlag, "remove a plugin that is installed for all users; needs root")},
		Run:        factory.AdaptRun(func(_ context.Context, c *factory.Call) error { return opts.run(b, c) }),
	})
}

func (opts *removeOptions) run(b installenv.Build, c *factory.Call) error {
	plugins, err := userOrSystemCatalog(b, c, opts.systemWide)
	if err != nil {
		return err
	}
	return plugins.Uninstall(opts.plugin)
}
