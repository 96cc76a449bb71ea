package agent

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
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
	if p.opts.overwriteServiceFiles && artifact.IsNewerVersion(step.to.AgentVersion, agent.Version) {
		// The installed agent runs the order, and may not know the flag.
		return agentmaint.Order{}, fault.New(fault.Refused, tooold.CodeAgent, "only an up-to-date agent can overwrite service files through an order").
			WithHint("run the update without --overwrite-service-files first")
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
	order.CompleteBeforeSubmit = func(o *agentmaint.Order) error { return p.addScriptAndArtifact(o, agent, step) }
	if order.SkipReason != "" {
		return order, nil
	}

	return order, cmp.Or(agentmaint.RequireMaintenanceOrders(agent), p.checkNowFlagSupported(agent))
}

// checkNowFlagSupported returns an error if the user passed --now, and the agent cannot do that through an order.
func (p *updatePlan) checkNowFlagSupported(agent wire.MachineAgent) error {
	if p.opts.ignoreSessions && !slices.Contains(agent.FeatureAnswers, wire.FeatureUpdateNow) {
		return tooold.Agent("", "for --now without SSH").
			WithHint("run the update without --now; it starts once the machine's sessions have exited")
	}
	return nil
}

func reportsPlugins(agent wire.MachineAgent) bool {
	return slices.Contains(agent.FeatureAnswers, wire.FeaturePlugins)
}

// addScriptAndArtifact adds the update command and the artifact to an order. The artifact travels through the depot.
//
// This workstation has verified the artifact, so the order tells the machine which keys to trust for it. The order also
// forbids a downgrade unless the user asked for one, because the plane could deliver it after a newer update.
func (p *updatePlan) addScriptAndArtifact(order *agentmaint.Order, agent wire.MachineAgent, step versionChange) error {
	if err := p.checkNowFlagSupported(agent); err != nil { // AsOrder does not check an order that only replaces a waiting one
		return err
	}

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

	if reportsPlugins(agent) {
		args = append(args, p.opts.allowedPluginLosses.UpdateFlags()...)
	}

	args = append(args, filepath.Base(manifest))
	script := agentmaint.UpdateScript
	if p.opts.minUptime > 0 {
		script = agentmaint.WatchedUpdateScript
		args = slices.Insert(args, 0, p.opts.minUptime.String())
	}

	if !reportsPlugins(agent) {
		script = agentmaint.RequireKnownPluginsScript + script
		args = slices.Insert(args, 0, p.keptOrRemovedPlugins(agent, art))
	}

	work := agentmaint.ShellOrder(script, args...).Work
	work.Replaces = order.Replaces
	work.RunAlone = !p.opts.ignoreSessions
	order.Work = work
	order.LocalFiles = batch.NewLocalFiles(manifest, manifest+".sig", archive)
	return nil
}

// keptOrRemovedPlugins lists the plugins that the update accounts for, because the artifact includes them or the user is
// removing them. It is the argument for agentmaint.RequireKnownPluginsScript.
func (p *updatePlan) keptOrRemovedPlugins(agent wire.MachineAgent, art *artifact.Artifact) string {
	names := slices.DeleteFunc(slices.Clone(p.opts.allowedPluginLosses.Remove), func(name string) bool { return name == "service-"+agent.ServiceManager })
	for _, plugin := range art.VendorPlugins {
		names = append(names, plugin.Name)
	}
	return strings.Join(names, " ")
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
