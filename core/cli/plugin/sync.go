package plugin

import (
	"context"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/workstation/localstate"
)

type syncOptions struct {
	yes bool
}

func syncCommand(b installenv.Build) *command.Command {
	opts := new(syncOptions)
	return &command.Command{
		Name:    "sync",
		Summary: "fetch the plugins that your team has pinned",
		Help: `fleet shows the name, version, digests and signer of each pinned plugin that this workstation is
missing, and asks before it fetches them from the depot. Until you agree, none of them runs here.
fleet also deletes the probes and service managers that the team has unpinned.

A script must pass --yes, and then runs whatever an administrator pins. Syncing needs a key with
full access. Without one, or without a depot, pass the vendor's files to fleet plugin install.`,
		Flags: command.JSONFlags(false).With(command.Bool(&opts.yes, "yes", "allow the pinned plugins to run, without prompting")),
		Run:   factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

func (opts *syncOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	// The plugin commands skip the usual setup, because most of them need no team.
	c.Factory.FetchTeamForJob(ctx)
	c.Factory.FetchTeamOnce()

	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}

	e.UseTeamPlugins(p.Team())
	removed, err := e.PluginCatalog.RemoveUnpinned()
	if err != nil {
		return err
	}
	for _, name := range removed {
		c.Notef("removed %s, which the team no longer pins", name)
	}

	installed, err := opts.fetchMissing(ctx, e, p)
	if err != nil {
		return err
	}
	return printInstalled(c.Call, installed, "installed")
}

func (opts *syncOptions) fetchMissing(ctx context.Context, e *installenv.Env, p *localstate.Plane) ([]plugin.PluginDoc, error) {
	missing, err := e.PluginCatalog.MissingPins()
	switch {
	case err != nil:
		return nil, err
	case len(missing) > 0:
		return e.SyncPlugins(ctx, p, missing, opts.yes)
	case e.Call.WantsJSON():
	case len(p.Team().PluginPins()) == 0:
		e.Call.Notef("the team has pinned no plugins")
	default:
		e.Call.Notef("this workstation has the team's plugins")
	}
	return nil, nil
}
