package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/system/agentpath"
)

// NewerAgentError means that Update has left a working agent alone, because it is newer than the workstation's.
type NewerAgentError struct{ Installed, Offered string }

func (e *NewerAgentError) Error() string {
	return fmt.Sprintf("skipped, because it runs %s, which is newer than %s; --yes downgrades it", e.Installed, e.Offered)
}

// Update installs the workstation's agent and plugins on a machine. The old version is kept for Rollback, and is
// restored automatically if the new version fails to complete a check-in. If agentd does not answer, Update
// identifies the machine by its credential file, and restarts agentd through the service manager.
func (e *Env) Update(ctx context.Context, l sshlink.Link) (*wire.InstallResult, error) {
	m := e.newLinkedMachine(l)
	disconnect, err := m.connect(ctx, openToChange)
	if err != nil {
		return m.runner.Result, err
	}
	defer disconnect()

	return e.updateConnected(ctx, m)
}

func (e *Env) updateConnected(ctx context.Context, m *linkedMachine) (*wire.InstallResult, error) {
	doc := m.runner.Result
	update := steps.NewRequestedUpdate
	isDown := false
	if _, err := m.verifyIdentity(ctx); err != nil {
		if _, down := m.inst.AgentStatus(ctx); down == nil || !m.mayRepairWhileDown(ctx, err) {
			return doc, err
		}
		update = steps.NewAgentDownUpdate
		isDown = true
	}

	recipe, err := e.ArtifactComposer.RecipeWithAllPlugins(m.inst.Facts.GOOS, m.inst.Facts.GOARCH, e.AllowedPluginLosses.Remove...)
	if err != nil {
		return doc, err
	}

	current, err := m.inst.ReadCurrentVersion(ctx)
	if err != nil {
		return doc, err
	}

	if !e.AllowDowngrade && artifact.IsNewerVersion(current.AgentVersion, recipe.AgentVersion) {
		if isDown {
			return doc, fault.New(fault.Refused, "downgrade", "the agent is down, and a repair would downgrade it from %s to %s",
				current.AgentVersion, recipe.AgentVersion).WithHint("use a newer fleet, or add --yes")
		}
		kept := &NewerAgentError{Installed: current.AgentVersion, Offered: recipe.AgentVersion}
		err := m.runner.RunStep(ctx, "verify", func(context.Context) (bool, string, error) { return true, kept.Error(), nil })
		return doc, cmp.Or(err, error(kept))
	}

	allowed := recipe.AllowedLosses(current.Contents, e.AllowedPluginLosses)
	if err := current.CheckPluginsKept(recipe.Contents, m.inst.ManagerName(), allowed); err != nil {
		return doc, err
	}

	art, err := signUnlessInstalled(ctx, m.inst, m.inst.DiskState.CurrentVersion, recipe)
	if err != nil {
		return doc, err
	}

	changed, err := update(m.runner, m.inst, art).Run(ctx)
	if err != nil {
		err = m.inst.WithEditedServiceFileHint(ctx, m.runner, err)
	}
	if changed {
		err = cmp.Or(err, m.saveVersionInLink(ctx, art.ID))
	}

	return doc, err
}

// ErrNoNewerVersion means that there is no newer version for the machine.
var ErrNoNewerVersion = errors.New("there is no newer version for the machine")

// AutoUpdateOverConn performs an automatic update over an existing connection, which it leaves open (R4). It installs
// only a newer version, and never one that failed or was rolled back. Unlike a manual update, an automatic
// update is also deferred while forwards or copies are active. It adds, changes and removes no plugin.
func (e *Env) AutoUpdateOverConn(ctx context.Context, conn *ssh.Conn, l sshlink.Link, runs string) (*wire.InstallResult, error) {
	facts, err := conn.CollectFacts(ctx)
	if err != nil {
		return nil, err
	}

	art, err := e.ArtifactComposer.StockArtifact(facts.GOOS, facts.GOARCH)
	if err != nil {
		if fault.Of(err).Code == "no_artifact" { // the newer artifact is for another platform
			err = ErrNoNewerVersion
		}
		return nil, err
	}

	m := e.newLinkedMachine(l)
	doc := m.runner.Result
	doc.Artifact = &wire.InstallArtifact{Version: art.Manifest.Version, SHA256: art.ID}
	if !artifact.IsNewerVersion(art.Manifest.Version, runs) {
		return doc, ErrNoNewerVersion
	}

	disconnect, err := m.connectOverBorrowed(ctx, conn, openToChange)
	if err != nil {
		return doc, err
	}
	defer disconnect()

	id, err := m.verifyIdentity(ctx)
	if err != nil {
		return doc, err
	}

	// Ask the agent for its version again, because another person may have updated the machine.
	st, err := m.inst.AgentStatus(ctx)
	switch {
	case err != nil:
		return doc, err
	// Defer the update while the plane does not answer, because only a successful check can show that the new version
	// works.
	case !id.ConfirmedRow.Fresh:
		return doc, fault.New(fault.NotYet, wire.CodeDeferred, "the update is deferred because the machine cannot check in with the plane")
	case !artifact.IsNewerVersion(art.Manifest.Version, st.Version):
		return doc, ErrNoNewerVersion
	case m.inst.DiskState.SkippedVersion == steps.SkippedUnreadable:
		return doc, fault.New(fault.Refused, "held", "cannot read %s, which records the version that automatic updates must skip",
			path.Join(m.inst.Dirs.Data, agentpath.SkippedVersionFile)).
			WithHint("run fleet update %s to install version %s anyway", l.MachineID, art.Manifest.Version)
	}

	if err := refuseSkippedVersion(ctx, m.inst, l.MachineID, art); err != nil {
		return doc, err
	}
	if art, err = e.stockWithSamePlugins(ctx, m.inst); err != nil {
		return doc, err
	}

	changed, err := steps.NewAutomaticUpdate(m.runner, m.inst, art).Run(ctx)
	if !changed {
		return doc, err
	}

	return doc, m.saveVersionInLink(ctx, art.ID)
}

// refuseSkippedVersion returns an error if the stock version has failed or was rolled back on the machine, with whichever plugins.
func refuseSkippedVersion(ctx context.Context, inst *steps.Installation, machine string, stock *artifact.Artifact) error {
	if inst.DiskState.SkippedVersion == "" {
		return nil
	}
	skipped, err := inst.ReadStoredVersion(ctx, artifact.VersionDir(inst.Dirs.Data, inst.DiskState.SkippedVersion))
	if err != nil {
		return err
	}

	isSkipped := inst.DiskState.SkippedVersion == stock.ID || skipped.AgentVersion == stock.Manifest.Version
	if !isSkipped {
		return nil
	}
	return fault.New(fault.Refused, "held", "version %s failed or was rolled back on this machine", stock.Manifest.Version).
		WithHint("to install it anyway, run: fleet update %s", machine)
}

// stockWithSamePlugins returns the stock agent with exactly the plugins that the machine has.
func (e *Env) stockWithSamePlugins(ctx context.Context, inst *steps.Installation) (*artifact.Artifact, error) {
	current, err := inst.ReadCurrentVersion(ctx)
	if err != nil {
		return nil, err
	}
	recipe, err := e.ArtifactComposer.RecipeWithExactPlugins(inst.Facts.GOOS, inst.Facts.GOARCH, current.Plugins)
	if err != nil {
		return nil, err
	}
	return recipe.PackAndSign()
}
