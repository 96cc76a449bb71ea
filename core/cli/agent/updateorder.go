package agent

import (
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/addplugins"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
)

// AsOrder returns the order that updates a machine with this agent.
func (p *updatePlan) AsOrder(agent wire.MachineAgent) (agentmaint.Order, error) {
	step, err := p.versionChangeFor(agent)
	if err != nil {
		return agentmaint.Order{}, err
	}
	if p.skips(step) {
		kept := install.NewerAgentError{Installed: step.from.AgentVersion, Offered: step.to.AgentVersion}
		return agentmaint.Order{SkipReason: kept.Error()}, nil
	}

	var order agentmaint.Order
	mayRemove := !reportsPlugins(agent) && len(p.opts.allowedPluginLosses.Remove) > 0
	if len(step.changes()) == 0 && !mayRemove && !p.opts.overwriteServiceFiles {
		order.SkipReason = "already runs " + step.to.String()
	}
	if order.SkipReason != "" && !agentmaint.SupportsMaintenanceOrders(agent) {
		return order, nil
	}

	order.BatchKind = wire.KindUpdate
	order.Replaces = "fleet-update"
	order.CompleteBeforeSubmit = func(o *agentmaint.Order) error { return p.addScriptAndArtifact(o, step) }
	if order.SkipReason != "" {
		return order, nil
	}

	return order, agentmaint.RequireMaintenanceOrders(agent)
}

func reportsPlugins(agent wire.MachineAgent) bool {
	return slices.Contains(agent.FeatureAnswers, wire.FeaturePlugins)
}

// addScriptAndArtifact adds the update command and the artifact to an order. The artifact travels through the depot.
//
// This workstation has verified the artifact, so the order tells the machine which keys to trust for it. The order also
// forbids a downgrade unless the user asked for one, because the plane could deliver it after a newer update.
func (p *updatePlan) addScriptAndArtifact(order *agentmaint.Order, step versionChange) error {
	art, err := step.to.PackAndSign()
	if err != nil {
		return err
	}

	archive, err := p.archivePathOrSave(art)
	if err != nil {
		return err
	}

	manifest := strings.TrimSuffix(archive, ".tar.gz") + ".json"
	args := []string{"--signed-by", string(p.composer.StockSigners.WithLocalSigningKey(art).Format())}
	if !step.downgrades() {
		args = append(args, "--no-downgrade")
	}
	if p.opts.overwriteServiceFiles {
		args = append(args, "--overwrite-service-files")
	}
	if p.opts.ignoreSessions {
		args = append(args, "--now")
	}
	if p.opts.minUptime > 0 {
		args = append(args, "--stay-up", p.opts.minUptime.String())
	}
	args = append(args, step.to.AllowedLosses(step.from, p.opts.allowedPluginLosses).UpdateFlags()...)
	args = append(args, filepath.Base(manifest))

	script := agentmaint.UpdateScript
	if step.downgrades() || order.SkipReason != "" {
		script = agentmaint.InstalledUpdateScript
	}

	work := agentmaint.ShellOrder(script, args...).Work
	work.Replaces = order.Replaces
	work.RunAlone = !p.opts.ignoreSessions
	order.Work = work
	order.LocalFiles = batch.NewLocalFiles(manifest, manifest+".sig", archive)
	return nil
}

// archivePathOrSave returns the absolute path of an artifact's archive. It saves a composed artifact once.
func (p *updatePlan) archivePathOrSave(art *artifact.Artifact) (string, error) {
	if art.ArchivePath != "" {
		return filepath.Abs(art.ArchivePath)
	}
	if archive, saved := p.archivePathByHash[art.ID]; saved {
		return archive, nil
	}

	cache, err := p.env.Dirs.Cache()
	if err != nil {
		return "", err
	}

	archive, err := addplugins.SaveToCache(art, cache)
	if err == nil {
		p.archivePathByHash[art.ID] = archive
	}

	return archive, err
}
