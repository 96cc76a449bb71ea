package plugin

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

type removeOptions struct {
	scopeOptions
	plugin string
}

func removeCommand(b installenv.Build) *command.Command {
	opts := new(removeOptions)
	return command.WithJSONDone(&command.Command{
		Name:      "rm",
		ArgsUsage: "PLUGIN",
		Summary:   "remove a vendor's plugin, or unpin it for your team",
		Help: `A probe or service manager stays on machines until you pass its name to fleet update
--remove-plugin. A transport that colleagues have synced stays until they remove it too.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.plugin},
		Flags: command.Flags{
			command.ShadowingBool(&opts.forTeam, teamFlag, "unpin the plugin for the whole team; requires an administrator"),
			keyring.SignKeyFlag(&opts.signKeyFile),
			command.Bool(&opts.systemWide, systemFlag, "remove a plugin that is installed for all users; needs root"),
		},
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return opts.run(ctx, b, c) }),
	})
}

func (opts *removeOptions) run(ctx context.Context, b installenv.Build, c *factory.Call) error {
	catalog, e, err := opts.open(ctx, b, c)
	if err != nil {
		return err
	}
	if opts.forTeam {
		return opts.unpin(ctx, e)
	}

	err = catalog.Uninstall(opts.plugin)
	if opts.systemWide || fault.CodeOf(err) != plugin.CodeMissing {
		return err
	}

	if names := pinnedNames(e.UseSelectedTeamPlugins(), opts.plugin); len(names) > 0 {
		return fault.New(fault.Refused, plugin.CodePinned, "the team has pinned plugin %s", names[0]).
			WithHint("to unpin it, an administrator runs: fleet plugin rm --team %s", names[0])
	}
	return err
}

// pinnedNames returns the KIND-NAME of each pin that a word can mean.
func pinnedNames(v *teamdir.View, word string) (names []string) {
	for _, pin := range v.PluginPins() {
		if plugin.MatchesName("fleet-"+pin.Name, word) {
			names = append(names, pin.Name)
		}
	}
	return names
}

func (opts *removeOptions) unpin(ctx context.Context, e *installenv.Env) error {
	c := e.Call
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}

	names := pinnedNames(p.Team(), opts.plugin)
	switch {
	case len(names) == 0:
		return fault.New(fault.NotFound, plugin.CodeMissing, "the team has not pinned plugin %q", opts.plugin).WithHint("fleet plugin ls lists the pins")
	case len(names) > 1:
		return fault.Usagef("%q matches %d plugins; use KIND-NAME, such as %s", opts.plugin, len(names), names[0])
	}

	name := names[0]
	unpin := func(w teamdir.Writer) error { return w.UnpinPlugin(name) }
	if err := team.EditPluginPins(ctx, factory.TeamDeps(c, p, opts.signKeyFile), unpin); err != nil {
		return err
	}

	e.UseTeamPlugins(p.Team())
	if _, err := e.PluginCatalog.RemoveUnpinned(); err != nil {
		return err
	}

	if !c.WantsJSON() {
		printUnpinSteps(e, name)
	}
	return nil
}

func printUnpinSteps(e *installenv.Env, name string) {
	e.Call.Notef("unpinned %s", name)
	list, _ := e.PluginCatalog.List() // it only adds a note
	if slices.ContainsFunc(list.Plugins, func(p plugin.PluginDoc) bool { return p.FileName == "fleet-"+name }) {
		e.Call.Notef("you still have your own copy; to remove it, run: fleet plugin rm %s", name)
	}
	if wire.IsMachinePluginName(name) {
		e.Call.Notef("machines keep it until you run: fleet update --all --or-order --remove-plugin %s", name)
	}
}
