package installenv

import (
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
	"fleet.example/fleet/core/workstation/teamplugins"
)

// Platform is a machine's GOOS and GOARCH.
type Platform struct{ OS, Arch string }

// AllPlatforms returns every platform that a machine can have.
func AllPlatforms() []Platform {
	return slices.Concat(BundleSpec{OS: "linux"}.platforms(), BundleSpec{OS: "darwin"}.platforms())
}

// Sibling returns another Env for the same command, which can follow another team's pins. The caller must close it.
func (e *Env) Sibling() (*Env, error) { return New(e.build, e.Call) }

// UseTeamPlugins makes the command follow a team's pins. v can be nil.
func (e *Env) UseTeamPlugins(v *teamdir.View) {
	e.PluginCatalog.UseTeam(teamplugins.ForCatalog(e.stateDir, v))
}

// UseSelectedTeamPlugins is UseTeamPlugins for a command that also works without a plane. It returns the team, or nil.
func (e *Env) UseSelectedTeamPlugins() *teamdir.View {
	p := e.Call.Factory.PlaneIfAny()
	if p == nil {
		return nil
	}
	e.UseTeamPlugins(p.Team())
	return p.Team()
}

// UseStoredTeamPlugins is UseTeamPlugins for the mux, which relies on what the user's commands have accepted of a plane's team.
func (e *Env) UseStoredTeamPlugins(planeURL string) error {
	p, err := e.Dirs.OpenPlane(planeURL)
	if err != nil {
		return err
	}

	choice, err := p.Membership().Settings()
	if err != nil || choice.Dir == "" {
		return err
	}

	v, err := e.Dirs.CachedTeamView(choice.Dir)
	e.UseTeamPlugins(v)
	return err
}

// OpenPluginStore returns the store of a team's builds. The caller must close its depot.
func (e *Env) OpenPluginStore(v *teamdir.View) (store teamplugins.Store, err error) {
	store.Team = v
	if v.Settings != nil && v.Settings.Depot != nil {
		store.Depot, err = e.Call.Factory.OpenDepot(v.Settings.Depot.Location())
	}
	return store, err
}

// OfferPluginSync calls UseTeamPlugins. On a terminal, it then offers to fetch the missing plugins for these platforms. The command
// continues without them if the user declines or they cannot be fetched, and fails at the first machine that needs one.
func (e *Env) OfferPluginSync(ctx context.Context, p *localstate.Plane, platforms []Platform) error {
	e.UseTeamPlugins(p.Team())
	if !e.Call.CanPrompt() || len(p.Team().PluginPins()) == 0 {
		return nil
	}

	missing, err := e.PluginCatalog.MissingPins()
	missing = slices.DeleteFunc(missing, func(pin plugin.Pin) bool {
		return !slices.ContainsFunc(platforms, func(at Platform) bool { return pin.GoesTo(at.OS, at.Arch) })
	})
	if err != nil || len(missing) == 0 {
		return err
	}

	_, err = e.SyncPlugins(ctx, p, missing, false)
	if f := fault.Of(err); f != nil && f.Code != "not_confirmed" && ctx.Err() == nil {
		e.Call.Notef("warning: %s", strings.TrimSuffix(f.Msg+"; "+f.Hint, "; "))
	}
	return ctx.Err()
}

// SyncPlugins shows pins of the plane's team, and installs their builds once the user has agreed. "yes" must be the --yes of
// fleet plugin sync. After an error, it also returns the plugins that it has installed.
func (e *Env) SyncPlugins(ctx context.Context, p *localstate.Plane, pins []plugin.Pin, yes bool) (installed []plugin.PluginDoc, _ error) {
	if p.Login().HasLimitedKey() {
		return nil, fault.New(fault.Refused, "no_team_key", "cannot fetch the team's plugins with a limited key").
			WithHint("to check the vendor's files against the pins and use them: fleet plugin install FILE")
	}

	store, err := e.OpenPluginStore(p.Team())
	if err != nil {
		return nil, err
	}
	defer store.Depot.Close()

	for _, pin := range pins {
		if err := store.CheckFetchable(pin); err != nil {
			return nil, err
		}
	}

	e.printPins(p.Team(), pins)
	err = e.Call.RequireConsent(ctx, yes, "lets the team's plugins run on this workstation", "Fetch these builds, and allow them to run as you (yes/no)? ")
	if err != nil {
		return nil, err
	}

	for _, pin := range pins {
		builds, err := store.Fetch(ctx, pin)
		if err != nil {
			return installed, err
		}

		doc, err := e.PluginCatalog.InstallPinned(pin, builds)
		if err != nil {
			return installed, err
		}
		installed = append(installed, doc)
	}
	return installed, nil
}

func (e *Env) printPins(v *teamdir.View, pins []plugin.Pin) {
	for _, pin := range pins {
		e.Call.Notef("%s, pinned by %s", pin, teamplugins.SignerName(v, pin))
		for _, platform := range pin.Platforms() {
			e.Call.Notef("  %-12s  sha256 %s", platform, pin.SHA256ByPlatform[platform])
		}
	}
}
