package steps

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/text/printable"
)

// A requested update fails for a probe only if the update is to blame (R4): it changed the probe, and the probe was not
// failing before. A probe that reports a blocker is working. Only a watched update then rolls back.
//
// Every update stores the baseline on the machine before it switches versions, and a watched update that passes deletes it. A
// later update therefore judges a version whose first update was interrupted or failed. A later watched one also judges a
// version that has passed without being watched.

// rerunTimeout limits an extra run of the probes.
const rerunTimeout = 45 * time.Second

// probeBaseline describes a machine's probes before an update.
type probeBaseline struct {
	contents artifact.Contents
	status   wire.AgentStatus // zero if the agent was down
	watched  bool             // the update that recorded it had Deps.RequiredUptime
	passed   bool             // the update was automatic, or found no broken probe without Deps.RequiredUptime
}

// storedBaseline is the content of agentpath.ProbeBaselineFile.
type storedBaseline struct {
	Target       string               `json:"target"`  // the ID of the version that the update installs
	Watched      bool                 `json:"watched"` // the update would have rolled back for a broken probe
	Passed       bool                 `json:"passed,omitempty"`
	AgentVersion string               `json:"agent_version"`
	Plugins      []wire.MachinePlugin `json:"plugins"`
	Known        bool                 `json:"known"` // FailedProbes is complete
	FailedProbes []string             `json:"failed_probes"`
}

const maxStoredBaseline = 256 << 10

// parseBaseline returns nil unless the text is the baseline of an update to the target version.
func parseBaseline(text []byte, target string) *probeBaseline {
	var s storedBaseline
	if json.Unmarshal(text, &s) != nil || s.Target != target {
		return nil
	}
	return &probeBaseline{
		contents: artifact.Contents{AgentVersion: s.AgentVersion, Plugins: s.Plugins},
		status:   wire.AgentStatus{Probed: s.Known, FailedProbes: s.FailedProbes},
		watched:  s.Watched,
		passed:   s.Passed,
	}
}

func (b *probeBaseline) format(target string) ([]byte, error) {
	return json.Marshal(storedBaseline{Target: target, Watched: b.watched, Passed: b.passed,
		AgentVersion: b.contents.AgentVersion, Plugins: b.contents.Plugins, Known: !b.mayHaveFailedBefore(""), FailedProbes: b.status.FailedProbes})
}

func (op *updater) baselineFile() string {
	return path.Join(op.inst.Dirs.Data, agentpath.ProbeBaselineFile)
}

// loadProbeBaseline reads the baseline that an earlier update to the same version has left, if there is one.
func (op *updater) loadProbeBaseline(ctx context.Context) error {
	text, _, err := op.inst.RemoteShell.ReadFile(ctx, op.baselineFile(), maxStoredBaseline)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot read the state of the probes before the update: %w", err)
	}
	op.probeBaseline = parseBaseline(text, op.art.ID)
	return nil
}

// recordProbeBaseline sets the baseline, and stores it on the machine. It keeps an earlier one if the new version already runs.
func (op *updater) recordProbeBaseline(ctx context.Context) error {
	current, err := op.inst.ReadCurrentVersion(ctx)
	if err != nil {
		return err
	}

	watched := op.runner.deps.RequiredUptime > 0
	status, err := op.inst.AgentStatus(ctx)
	if current.ID == op.art.ID || status.ArtifactHash == op.art.ID {
		return op.loadProbeBaseline(ctx)
	}
	if err == nil && !status.Probed && !op.isAutomatic { // the agent has just started, as after a rollback
		status = op.inst.rerunProbes(ctx, status)
	}

	op.probeBaseline = &probeBaseline{contents: current.Contents, status: status, watched: watched}
	op.probeBaseline.passed = op.isAutomatic // weeks can pass until a requested update, which must not blame this one
	op.storeProbeBaseline(ctx)
	return nil
}

func (op *updater) storeProbeBaseline(ctx context.Context) {
	text, err := op.probeBaseline.format(op.art.ID)
	if err == nil {
		_, err = op.inst.RemoteShell.WriteFile(ctx, op.baselineFile(), text, 0o600, false)
	}
	if err != nil { // only a repeated update needs the file
		op.inst.deps.Verbosef("cannot record the state of the probes: %v", err)
	}
}

// forgetProbeBaseline keeps a probe that fails later from being blamed on a version that has passed.
func (op *updater) forgetProbeBaseline(ctx context.Context) error {
	if op.probeBaseline == nil {
		return nil
	}
	return op.inst.RemoteShell.Remove(ctx, false, op.baselineFile())
}

// judgeUnwatchedVersion returns an error if a requested update without Deps.RequiredUptime has broken a probe. The version stays.
func (op *updater) judgeUnwatchedVersion(ctx context.Context) error {
	if op.isAutomatic || op.runner.deps.RequiredUptime > 0 {
		return nil
	}
	if op.probeBaseline == nil || op.probeBaseline.passed {
		return nil
	}

	if err := op.checkNoProbeBroke(ctx); err != nil {
		return op.withRollbackHint(err)
	}

	op.probeBaseline.passed = true
	op.storeProbeBaseline(ctx)
	return nil
}

// withRollbackHint leaves the decision about a broken probe to the user.
func (op *updater) withRollbackHint(err error) error {
	if !HasCode(err, wire.CodeProbeFailed) {
		return err
	}
	machine := cmp.Or(op.inst.MachineID, "MACHINE") // a repair on the machine does not know the ID
	return fault.Of(err).WithHint("repair the probe, or return to the previous version: fleet rollback %s", machine)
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
