package host

import (
	"context"

	"fleet.example/fleet/core/command"
)

type pluginRemoveOptions struct {
	plugin string
	system bool
}

func pluginRemoveCommand(b Build) *command.Command {
	opts := new(pluginRemoveOptions)
	return &command.Command{
		Name:       "rm",
		Args:       "PLUGIN",
		Summary:    "remove a vendor's plugin",
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.plugin},
		Flags:      command.Flags{command.Bool(&opts.system, systemFlag, "remove a plugin that is installed for all users; needs root")},
		Run:        func(_ context.Context, c *command.Call) error { return opts.run(b, c) },
	}
}

func (opts *pluginRemoveOptions) run(b Build, c *command.Call) error {
	plugins, err := catalogToChange(b, c, opts.system)
	if err != nil {
		return err
	}
	return plugins.Remove(opts.plugin)
}
