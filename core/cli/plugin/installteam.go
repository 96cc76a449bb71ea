package plugin

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
	"fleet.example/fleet/core/workstation/teamplugins"
)

// uploadTimeLimit is how long the depot's reservation for the builds lasts.
const uploadTimeLimit = 24 * time.Hour

// pinForTeam implements --team.
func (opts *installOptions) pinForTeam(ctx context.Context, e *installenv.Env, plugins []plugin.Builds) error {
	c := e.Call
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}
	if err := team.EditPluginPins(ctx, factory.TeamDeps(c, p, opts.signKeyFile), nil); err != nil { // before a plugin runs
		return err
	}

	var changes []*teamplugins.Change
	for _, builds := range plugins {
		pin, err := e.PluginCatalog.Inspect(ctx, builds)
		if err != nil {
			return err
		}
		changes = append(changes, teamplugins.NewChange(p.Team(), pin, builds))
	}

	if err := teamplugins.CheckCount(p.Team(), changes); err != nil {
		return err
	}
	if err := opts.confirm(ctx, c, changes); err != nil {
		return err
	}
	if err := opts.publish(ctx, e, p, changes); err != nil {
		return err
	}

	e.UseTeamPlugins(p.Team())
	var pinned []plugin.PluginDoc
	for _, change := range changes {
		doc, err := e.PluginCatalog.InstallPinned(change.Pin, change.Builds)
		if err != nil {
			return err
		}
		pinned = append(pinned, doc)
	}
	return printInstalled(c.Call, pinned, "pinned for the team")
}

// confirm points out what the changes replace, and asks before a downgrade.
func (opts *installOptions) confirm(ctx context.Context, c *factory.Call, changes []*teamplugins.Change) error {
	for _, change := range changes {
		if change.ReplacesBuild() {
			c.Notef("warning: this replaces the team's build of %s with another build of the same version", change.Pin)
		}
		if dropped := change.DroppedPlatforms(); len(dropped) > 0 {
			c.Notef("warning: unlike the current pin, %s has no build for %s", change.Pin, strings.Join(dropped, ", "))
		}
		if change.IsDowngrade() {
			c.Notef("this downgrades %s from %s to %s", change.Pin.Name(), change.Replaced.Version, change.Pin.Description.Version)
		}
	}

	if !slices.ContainsFunc(changes, (*teamplugins.Change).IsDowngrade) {
		return nil
	}
	return c.RequireConsent(ctx, opts.confirmsDowngrade, "downgrades a plugin for the team", "Downgrade (yes/no)? ")
}

// publish uploads and signs the changes that the team does not have yet.
func (opts *installOptions) publish(ctx context.Context, e *installenv.Env, p *localstate.Plane, changes []*teamplugins.Change) error {
	c := e.Call
	store, err := e.OpenPluginStore(p.Team())
	if err != nil {
		return err
	}
	defer store.Depot.Close()

	needed := slices.DeleteFunc(slices.Clone(changes), func(change *teamplugins.Change) bool { return !store.IsNeeded(ctx, change) })
	if len(needed) == 0 {
		return nil
	}

	next := "the team has no depot, so colleagues need the same files for fleet plugin install"
	if store.Depot != nil {
		if err := opts.upload(ctx, c, p, store, needed); err != nil {
			return err
		}
		next = "colleagues get the builds with fleet plugin sync"
		c.Factory.RefetchTeam(p) // the upload can have taken long, and the pins must follow colleagues' changes
	}

	sign := func(w teamdir.Writer) error { return teamplugins.Sign(w, needed) }
	if err := team.EditPluginPins(ctx, factory.TeamDeps(c, p, opts.signKeyFile), sign); err != nil {
		return err
	}

	if !c.WantsJSON() {
		c.Notef("%s", next)
	}
	return nil
}

func (opts *installOptions) upload(ctx context.Context, c *factory.Call, p *localstate.Plane, store teamplugins.Store, changes []*teamplugins.Change) error {
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}
	if err := teamautosave.CheckMemberListCurrent(ctx, c, p, client); err != nil {
		return err
	}

	key := factory.SigningKey(c, p, opts.signKeyFile)
	defer key.Close()

	need := depot.ReserveOptions{Until: time.Now().Add(uploadTimeLimit), SlotLimitBytes: depot.MaxObjectBytes}
	reservation, err := batch.ReserveDepotStorage(ctx, batchcmd.NewStderrPrinter(c.Call), store.Depot, key, need)
	if err != nil {
		return localstate.WrapDepotError(err)
	}
	return store.Upload(ctx, reservation, changes)
}
