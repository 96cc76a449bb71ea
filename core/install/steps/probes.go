package steps

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// A watched update fails for a probe only if the update is to blame (R4): it changed the probe, and the probe was not
// failing before. A probe that reports a blocker is working.

// rerunTimeout limits an extra run of the probes.
const rerunTimeout = 45 * time.Second

// probeBaseline describes a machine's probes before an update.
type probeBaseline struct {
	contents artifact.Contents
	status   wire.AgentStatus // zero if the agent was down
}

// recordProbeBaseline records the baseline, if the new version will be watched.
func (op *updater) recordProbeBaseline(ctx context.Context) error {
	if op.runner.deps.RequiredUptime == 0 {
		return nil
	}

	current, err := op.inst.ReadCurrentVersion(ctx)
	if err != nil {
		return err
	}

	status, err := op.inst.AgentStatus(ctx)
	if err == nil && !status.Probed { // the agent has just started, as after a rollback
		status = op.inst.rerunProbes(ctx, status)
	}

	op.probeBaseline = &probeBaseline{contents: current.Contents, status: status}
	return nil
}

// checkNoProbeBroke returns an error if the update has broken a probe.
func (op *updater) checkNoProbeBroke(ctx context.Context) error {
	if op.probeBaseline == nil {
		return nil
	}
	next := op.art.Contents()

	status, err := op.inst.AgentStatus(ctx)
	if err == nil && status.Probed && len(op.probeBaseline.probesBrokenBy(next, status)) == 0 {
		return nil
	}

	// The last run may be half a minute old, and a probe can miss its deadline on a busy machine.
	status = op.inst.rerunProbes(ctx, status)

	broken := op.probeBaseline.probesBrokenBy(next, status)
	blocker := wire.FindBlocker(status.Blockers, wire.CodeProbeFailed)
	if len(broken) == 0 || blocker == nil {
		return ctx.Err()
	}
	return fault.New(fault.Failure, wire.CodeProbeFailed, "the update broke %s: %s",
		printable.Line(strings.Join(broken, ", ")), printable.Line(blocker.Detail))
}

// rerunProbes returns the agent's status after another run of its probes, or "last" if the agent does not respond in time.
func (inst *Installation) rerunProbes(ctx context.Context, last wire.AgentStatus) wire.AgentStatus {
	ctx, cancel := context.WithTimeout(ctx, rerunTimeout)
	defer cancel()

	a, err := inst.openAgent(ctx)
	if err != nil {
		return last
	}
	defer a.Close()

	fresh, err := a.RunProbes(ctx)
	if err != nil {
		return last
	}
	return *fresh
}

// probesBrokenBy returns the plugin names of the failing probes for which the change to "next" is to blame.
func (b *probeBaseline) probesBrokenBy(next artifact.Contents, after wire.AgentStatus) (broken []string) {
	for _, probe := range after.FailedProbes {
		plugin := "probe-" + probe
		isAdded := next.HasPlugin(plugin) && !b.contents.HasPlugin(plugin)
		isChanged := pluginBuildID(next, plugin) != pluginBuildID(b.contents, plugin)
		if isAdded || (isChanged && !b.mayHaveFailedBefore(probe)) {
			broken = append(broken, plugin)
		}
	}
	return broken
}

// mayHaveFailedBefore reports whether a probe was failing, or the agent could not tell. Older agents do not name the probes
// that fail.
func (b *probeBaseline) mayHaveFailedBefore(probe string) bool {
	if len(b.status.FailedProbes) > 0 {
		return slices.Contains(b.status.FailedProbes, probe)
	}
	return !b.status.Probed || wire.FindBlocker(b.status.Blockers, wire.CodeProbeFailed) != nil
}

// pluginBuildID identifies a plugin's program. A built-in plugin changes with the agent's version.
func pluginBuildID(c artifact.Contents, plugin string) string {
	for _, p := range c.Plugins {
		if p.Name == plugin {
			return p.SHA256
		}
	}
	return c.AgentVersion
}
