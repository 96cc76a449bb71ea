package plugin

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/plugin"
)

type installOptions struct {
	systemWide bool
}

func installCommand(b installenv.Build) *command.Command {
	opts := new(installOptions)
	return &command.Command{
		Name:      "install",
		ArgsUsage: "FILE…",
		Summary:   "copy a vendor's plugin to your plugin directory and record its SHA-256",
		Help: `Machines get the installed probes and service managers with the next fleet install,
fleet update or fleet artifact bundle.

Files with the same name are builds of one plugin for different platforms. One of them must be
able to run on this workstation. Pass all builds in a single command, because they replace the
previously installed ones.`,
		MinArgs: 1,
		MaxArgs: -1,
		Flags:   command.JSONFlags(false).With(command.Bool(&opts.systemWide, systemFlag, "install for all users of this workstation; requires root")),
		Run:     factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return opts.run(ctx, b, c) }),
	}
}

func (opts *installOptions) run(ctx context.Context, b installenv.Build, c *factory.Call) error {
	plugins, err := userOrSystemCatalog(b, c, opts.systemWide)
	if err != nil {
		return err
	}

	builds := map[string][]string{}
	for _, path := range c.Args {
		file := filepath.Base(path)
		builds[file] = append(builds[file], path)
	}

	doc := plugin.ListDoc{Schema: plugin.SchemaPlugins, SearchedPaths: []plugin.PathDoc{}}
	for _, file := range slices.Sorted(maps.Keys(builds)) {
		p, err := plugins.Install(ctx, builds[file][0], builds[file][1:]...)
		if err != nil {
			return err
		}
		doc.Plugins = append(doc.Plugins, p)
		if err := printInstalled(c.Call, p); err != nil {
			return err
		}
	}

	if c.WantsJSON() {
		return c.PrintJSON(doc)
	}

	return nil
}

func printInstalled(c *command.Call, p plugin.PluginDoc) error {
	if c.WantsJSON() {
		return nil
	}
	_, err := c.Stdout.Printf("%s %s installed\nsha256 %s\n", p.FileName, p.Version, p.SHA256)
	if len(p.Platforms) > 0 {
		c.Notef("it is built for %s; machines get it with fleet update or fleet install", strings.Join(p.Platforms, ", "))
	}
	return err
}
