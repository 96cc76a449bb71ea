package plugin

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/workstation/env"
)

type installOptions struct {
	file   string
	system bool
}

func installCommand(b env.Build) *command.Command {
	opts := new(installOptions)
	return &command.Command{
		Name:       "install",
		Args:       "FILE",
		Summary:    "copy a vendor's plugin to your plugin directory and record its SHA-256",
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.file},
		Flags:      command.JSONFlags(false).With(command.Bool(&opts.system, systemFlag, "install for all users of this computer; needs root")),
		Run:        func(ctx context.Context, c *command.Call) error { return opts.run(ctx, b, c) },
	}
}

func (opts *installOptions) run(ctx context.Context, b env.Build, c *command.Call) error {
	plugins, err := catalogToChange(b, c, opts.system)
	if err != nil {
		return err
	}
	p, err := plugins.Install(ctx, opts.file)
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.Print(plugin.ListDoc{Schema: plugin.SchemaPlugins, Plugins: []plugin.PluginDoc{p}, Paths: []plugin.PathDoc{}})
	}
	_, err = c.Stdout.Printf("%s %s installed\nsha256 %s\n", p.File, p.Version, p.SHA256)
	return err
}
