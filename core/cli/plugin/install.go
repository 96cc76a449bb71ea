package plugin

import (
	"context"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/workstation/teamdir"
	"fleet.example/fleet/core/workstation/teamplugins"
)

type installOptions struct {
	scopeOptions
	confirmsDowngrade bool
}

func installCommand(b installenv.Build) *command.Command {
	opts := new(installOptions)
	return &command.Command{
		Name:      "install",
		ArgsUsage: "FILE…",
		Summary:   "install a vendor's plugins for yourself or your team",
		Help: `FILE is a plugin, or a directory or .tar.gz archive that contains plugins. Machines get the
installed probes and service managers with the next fleet install, fleet update or fleet artifact
bundle. A subcommand is skipped, because it belongs on your PATH.

Files with the same name are builds of one plugin for different platforms. One of them must be
able to run on this workstation. Pass all builds in a single command, because they replace the
previously installed ones.

With --team, an administrator pins the builds for the whole team, and uploads them to the depot.
Colleagues get them with fleet plugin sync. Pinning a lower version needs confirmation, and lets
updates downgrade the machines that have the replaced version.

Without --team, the files of a pinned plugin must match the pin. None of them has to run here.`,
		MinArgs: 1,
		MaxArgs: -1,
		Flags: command.JSONFlags(false).With(
			command.ShadowingBool(&opts.forTeam, teamFlag, "pin the builds for the whole team; requires an administrator"),
			command.Bool(&opts.confirmsDowngrade, "yes", "with --team, pin a lower version without prompting"),
			keyring.SignKeyFlag(&opts.signKeyFile),
			command.Bool(&opts.systemWide, systemFlag, "install for all users of this workstation; requires root"),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return opts.run(ctx, b, c) }),
	}
}

func (opts *installOptions) run(ctx context.Context, b installenv.Build, c *factory.Call) error {
	catalog, e, err := opts.open(ctx, b, c)
	if err != nil {
		return err
	}

	plugins, notes, err := plugin.ReadSources(c.Args)
	for _, note := range notes {
		c.Notef("%s", note)
	}
	if err != nil {
		return err
	}

	if opts.forTeam {
		return opts.pinForTeam(ctx, e, plugins)
	}

	var team *teamdir.View
	if !opts.systemWide {
		team = e.UseSelectedTeamPlugins()
	}
	if err := checkAgainstPins(team, plugins); err != nil {
		return err
	}

	var installed []plugin.PluginDoc
	for _, builds := range plugins {
		doc, err := installOne(ctx, c.Call, catalog, team, builds)
		if err != nil {
			return printPartialInstall(c.Call, installed, err)
		}
		installed = append(installed, doc)
	}
	return printInstalled(c.Call, installed, "installed")
}

// checkAgainstPins refuses another build of a pinned plugin before anything runs.
func checkAgainstPins(team *teamdir.View, plugins []plugin.Builds) error {
	for _, builds := range plugins {
		pin, isPinned := teamplugins.Find(team, builds.Name())
		if !isPinned {
			continue
		}
		if _, err := pin.Match(builds); err != nil {
			return fault.Of(err).WithHint("to get the team's builds, run: fleet plugin sync\nto change the pin, an administrator adds --team")
		}
	}
	return nil
}

func installOne(ctx context.Context, c *command.Call, catalog *plugin.Catalog, team *teamdir.View, builds plugin.Builds) (plugin.PluginDoc, error) {
	if pin, isPinned := teamplugins.Find(team, builds.Name()); isPinned {
		return catalog.InstallPinned(pin, builds)
	}

	doc, replacesBuild, err := catalog.Install(ctx, builds)
	if replacesBuild {
		c.Notef("warning: this replaces another build of %s %s", builds.Name(), doc.Version)
	}
	return doc, err
}

// printPartialInstall tells the user which plugins were installed before a failure, and returns that failure.
func printPartialInstall(c *command.Call, installed []plugin.PluginDoc, failure error) error {
	if !c.WantsJSON() {
		printInstalled(c, installed, "installed") // the failure matters more than an error of the output
	}
	return failure
}

// printInstalled prints a command's result. "done" is a word such as "installed".
func printInstalled(c *command.Call, plugins []plugin.PluginDoc, done string) error {
	if c.WantsJSON() {
		doc := plugin.ListDoc{Schema: plugin.SchemaPlugins, Plugins: []plugin.PluginDoc{}, SearchedPaths: []plugin.PathDoc{}}
		doc.Plugins = append(doc.Plugins, plugins...)
		return c.PrintJSON(doc)
	}

	for _, p := range plugins {
		if _, err := c.Stdout.Printf("%s %s %s\n", p.FileName, p.Version, done); err != nil {
			return err
		}
		if p.SHA256 != "" { // a pin needs no build for this workstation
			c.Stdout.Printf("sha256 %s\n", p.SHA256)
		}
		if len(p.Platforms) > 0 {
			c.Notef("it is built for %s; machines get it with fleet update or fleet install", strings.Join(p.Platforms, ", "))
		}
	}
	return nil
}
