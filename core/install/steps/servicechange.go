package steps

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/plugins/sdk"
)

// changeTimeout limits one change of the files, including the restart and the check-in.
const changeTimeout = 3 * time.Minute

// run applies the config that render has computed.
func (c *serviceChange) run(ctx context.Context) (ServiceOutcome, error) {
	if err := c.compareFiles(ctx); err != nil {
		return ServiceOutcome{}, err
	}

	c.recordBootSupport(ctx)
	added, err := osservice.AddReviveLine(ctx, c.inst.RemoteShell, &c.nextConfig.Record)
	if err != nil {
		c.inst.deps.warn("cannot add the crontab line that restarts the agent: %v", err)
	}

	outcome, err := c.applyFiles(ctx)
	outcome.AddedReviveLine = added
	return outcome, err
}

// applyFiles replaces the files that compareFiles found to differ.
func (c *serviceChange) applyFiles(ctx context.Context) (ServiceOutcome, error) {
	applied := servicestate.State{AppliedVersionID: c.req.VersionID, WrittenFiles: c.renderedHashes, DetectionDetails: c.nextConfig.Spec.Details}
	if !c.filesDiffer {
		if err := c.inst.writeServiceState(ctx, applied); err != nil { // for example, on a full disk
			c.inst.deps.Verbosef("%v", err)
		}
		return ServiceOutcome{}, nil
	}

	st, _ := c.inst.AgentStatus(ctx)
	why := c.refusalReason(st.ActiveSessions)
	if c.onWorkstation || !c.inst.isNonRootSystemScope() {
		why = cmp.Or(c.unwritableWarning(ctx), why)
	}

	if why != nil {
		why = c.warningUnlessMinor(why)
		outcome := ServiceOutcome{OutdatedWarning: why, NeedsWorkstation: c.inst.isNonRootSystemScope(),
			WantedFiles: applied.WrittenFiles, HashesKnownOurs: c.uneditedHashes}
		return outcome, c.recordOldFilesKept(ctx, why)
	}

	backups, err := c.backUpEdits(ctx)
	if err != nil {
		return ServiceOutcome{}, err
	}

	var j *serviceJournal
	if c.onWorkstation {
		if err := c.saveOldConfig(ctx); err != nil {
			return ServiceOutcome{}, err
		}
	}

	c.preserveDisabled(ctx)
	if !c.onWorkstation {
		if j, err = c.startRecoveryService(ctx); err != nil {
			return ServiceOutcome{}, err
		}
		if j.recoveryErr != nil && c.req.Unattended {
			why := c.warningUnlessMinor(outdatedWarning("nothing could restore them after a power cut: "+j.recoveryErr.Error(), updateOverSSH))
			return ServiceOutcome{OutdatedWarning: why}, errors.Join(c.recordOldFilesKept(ctx, why), c.removeRecoveryAndJournal(ctx, j))
		}
	}

	failure := c.tryNextConfig(ctx, applied)
	if failure == nil {
		return ServiceOutcome{Applied: true, EditBackups: backups}, c.removeRecoveryAndJournal(ctx, j)
	}

	ctx = context.WithoutCancel(ctx)
	if printed := c.rerunStartScriptForOutput(ctx); printed != "" {
		failure = fmt.Errorf("%w\nthe start script prints: %s", failure, printed)
	}

	if err := c.restoreOldConfig(ctx); err != nil { // the journal stays, so the recovery service tries again
		return ServiceOutcome{}, fmt.Errorf("the new service files do not work: %w\ncannot restore the old ones: %w", failure, err)
	}

	failure = fmt.Errorf("restored the old service files, because the new ones do not work: %w", failure)
	return ServiceOutcome{}, errors.Join(failure, c.removeRecoveryAndJournal(ctx, j))
}

// trialScript runs the start script $1 for two seconds, and prints the end of its output.
const trialScript = `{ "$1" </dev/null 2>&1 & sleep 2; kill $! 2>/dev/null; } | tail -c 1000`

// rerunStartScriptForOutput returns what a new start script prints before it redirects its output. Supervisors such as runit and
// s6 keep no log of that. They are already running the script in a loop, so one more run does no harm.
func (c *serviceChange) rerunStartScriptForOutput(ctx context.Context) string {
	if _, err := c.inst.AgentStatus(ctx); err == nil {
		return ""
	}

	for _, f := range c.nextConfig.Files {
		isScript := f.Mode&0o100 != 0 && bytes.HasPrefix(f.Content, []byte("#!/bin/sh\n"))
		startsAgent := len(c.nextConfig.Files) == 1 || bytes.Contains(f.Content, []byte(c.nextConfig.Spec.Argv[0]))
		takesVerbs := slices.Contains(c.nextConfig.Record.StartCommand, f.Path)
		if isScript && startsAgent && !takesVerbs {
			out, _ := c.inst.RemoteShell.RunForOutput(ctx, f.Owner == "root",
				hostshell.Script{Body: trialScript, Args: []string{f.Path}, Timeout: 10 * time.Second})
			return string(bytes.TrimSpace(out))
		}
	}

	return ""
}

// warningUnlessMinor returns the warning, or nil if the machine loses nothing essential by keeping its old files.
func (c *serviceChange) warningUnlessMinor(why *wire.Blocker) *wire.Blocker {
	if c.isMinorDifference {
		return nil
	}
	return why
}

// recordOldFilesKept records why the old files stay. It puts back any that were moved away, so that the agent starts at the
// next boot.
func (c *serviceChange) recordOldFilesKept(ctx context.Context, why *wire.Blocker) error {
	if c.onWorkstation || !c.inst.isNonRootSystemScope() {
		if err := c.writeFiles(ctx, c.missingFiles); err != nil {
			c.inst.deps.warn("%v", err)
		}
	}

	state := c.priorState
	state.AppliedVersionID = c.req.VersionID
	state.OutdatedWarning = why
	if len(state.WrittenFiles) == 0 { // the plugin of a released install will be pruned
		state.WrittenFiles = osservice.FileHashes(c.oldRenderedFiles)
	}

	return c.inst.writeServiceState(ctx, state)
}

func (inst *Installation) writeServiceState(ctx context.Context, state servicestate.State) error {
	_, err := inst.RemoteShell.WriteFile(ctx, path.Join(inst.Dirs.Data, servicestate.File), state.Encode(), 0o600, false)
	return err
}

// tryNextConfig switches to the new config, and returns nil once the agent has restarted and checked in.
func (c *serviceChange) tryNextConfig(ctx context.Context, applied servicestate.State) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	// After an interruption, neither the old nor the new files may look edited.
	both := c.priorState
	both.WrittenFiles = slices.Concat(osservice.FileHashes(c.oldConfig.Files), c.priorState.WrittenFiles, applied.WrittenFiles)
	both.FilesUnproven = true
	both.OutdatedWarning = nil
	if err := c.inst.writeServiceState(ctx, both); err != nil {
		return err
	}

	before, _ := c.inst.AgentStatus(ctx)
	startedAtBoot := c.startsAtBoot(ctx, c.oldConfig)
	if err := c.unregisterIfReplaced(ctx, c.oldConfig, c.nextConfig); err != nil {
		return err
	}

	s, err := c.launchServicePlugin(ctx, c.nextConfig)
	if err != nil {
		return err
	}
	defer c.inst.deps.CloseManager(s.Manager)

	if err := c.writeConfig(ctx, c.nextConfig, c.oldConfig); err != nil {
		return err
	}
	if err := c.enableAndRestart(ctx, s, c.nextConfig); err != nil {
		return err
	}
	if err := c.inst.awaitCheckInAfterRestart(ctx, before); err != nil {
		return s.FailureWithLog(ctx, err.Error())
	}

	if st, err := s.Manager.Status(ctx, s.Host, s.Spec); err == nil && startedAtBoot && !st.AtBoot {
		return errors.New("the service would no longer start at boot")
	}

	if c.switchesManager() {
		if err := c.inst.removeLimitsDropIn(ctx); err != nil {
			c.inst.deps.Verbosef("%v", err)
		}
	}

	return c.inst.writeServiceState(ctx, applied)
}

// restoreOldConfig returns to the old config. It fails only if the files cannot be written, because the new plugin may be too
// broken to stop its service, and the old service may not have worked either.
func (c *serviceChange) restoreOldConfig(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	before, _ := c.inst.AgentStatus(ctx)
	if err := c.unregisterIfReplaced(ctx, c.nextConfig, c.oldConfig); err != nil {
		c.inst.deps.Verbosef("cannot remove the new service: %v", err)
	}

	if err := errors.Join(c.writeConfig(ctx, c.oldConfig, c.nextConfig), c.inst.writeServiceState(ctx, c.priorState)); err != nil {
		return err
	}

	s, err := c.launchServicePlugin(ctx, c.oldConfig)
	if err == nil {
		defer c.inst.deps.CloseManager(s.Manager)
		err = c.enableAndRestart(ctx, s, c.oldConfig)
	}
	if pluginBroke(err) { // on the workstation, this is the plugin that has just failed
		if s, err = c.launchServicePlugin(ctx, c.oldConfig); err == nil {
			defer c.inst.deps.CloseManager(s.Manager)
			err = c.inst.restartWithoutRestartCall(ctx, s)
		}
	}
	if err == nil {
		err = c.inst.awaitCheckInAfterRestart(ctx, before)
	}
	if err != nil {
		c.inst.deps.warn("the agent has not checked in under the old service files either: %v", err)
	}

	return nil
}

func (c *serviceChange) startsAtBoot(ctx context.Context, l serviceConfig) bool {
	s, err := c.launchServicePlugin(ctx, l)
	if err != nil {
		return false
	}
	defer c.inst.deps.CloseManager(s.Manager)
	st, err := s.Manager.Status(ctx, s.Host, s.Spec)
	return err == nil && st.AtBoot
}

// unregisterIfReplaced unregisters the service `from`, unless `to` is the same service with other files.
func (c *serviceChange) unregisterIfReplaced(ctx context.Context, from, to serviceConfig) error {
	sameUnit := from.Record.Manager == to.Record.Manager && from.Record.Unit == to.Record.Unit
	if sameUnit && maps.Equal(from.Spec.Details, to.Spec.Details) {
		return nil
	}
	return c.unregister(ctx, from)
}

func (c *serviceChange) unregister(ctx context.Context, l serviceConfig) error {
	s, err := c.launchServicePlugin(ctx, l)
	if err != nil {
		return err
	}
	defer c.inst.deps.CloseManager(s.Manager)

	if err := s.Manager.Disable(ctx, s.Host, s.Spec); err != nil {
		return err
	}
	if err := c.removeFiles(ctx, l.Files); err != nil {
		return err
	}

	return s.Manager.Reload(ctx, s.Host, s.Spec)
}

func (c *serviceChange) removeFiles(ctx context.Context, files []sdk.File) error {
	for _, f := range files {
		if f.Content == nil { // edited
			continue
		}
		if err := c.inst.RemoteShell.Remove(ctx, f.Owner == "root", f.Path); err != nil {
			return err
		}
	}
	return nil
}

func (c *serviceChange) writeFiles(ctx context.Context, files []sdk.File) error {
	for _, f := range files {
		if f.Content == nil { // edited
			continue
		}
		if _, err := c.inst.writeServiceFile(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// writeConfig writes the files and the record of a config, and removes the files that only `replaced` has.
func (c *serviceChange) writeConfig(ctx context.Context, l, replaced serviceConfig) error {
	s := &osservice.Service{Spec: l.Spec, WriteFile: c.inst.writeServiceFile}
	if err := errors.Join(s.WriteCrashGuard(ctx), c.writeFiles(ctx, l.Files), s.WriteRecord(ctx, l.Record)); err != nil {
		return err
	}
	dropped := slices.DeleteFunc(slices.Clone(replaced.Files), func(f sdk.File) bool { return hasPath(l.Files, f.Path) })
	return c.removeFiles(ctx, dropped)
}

// enableAndRestart makes the service manager use the files on the disk, now and, unless l is disabled, at boot.
func (c *serviceChange) enableAndRestart(ctx context.Context, s *osservice.Service, l serviceConfig) error {
	if err := s.Manager.Reload(ctx, s.Host, s.Spec); err != nil {
		return err
	}

	if !l.DisabledAtBoot {
		if err := s.Manager.Enable(ctx, s.Host, s.Spec); err != nil && !errors.Is(err, sdk.ErrUnsupported) {
			return err
		}
	}

	if err := osservice.SyncFileSystems(ctx, c.inst.RemoteShell); err != nil {
		return err
	}
	if err := s.Restart(ctx); err != nil {
		return err
	}

	return s.AwaitRunning(ctx)
}

// awaitCheckInAfterRestart waits until a process other than the one that reported `before` has checked in.
func (inst *Installation) awaitCheckInAfterRestart(ctx context.Context, before wire.AgentStatus) error {
	ctx, cancel := context.WithTimeout(ctx, checkInTimeout)
	defer cancel()

	why := "the agent does not respond"
	for delays := agentPollDelays(); ; {
		now, err := inst.AgentStatus(ctx)
		switch {
		case err != nil:
		case before.StartedAt != nil && !now.RestartedSince(&before):
			why = "the service manager did not restart the agent"
		case now.LastCheckIn == nil:
			why = "the agent has not checked in"
		case !now.LastCheckIn.OK:
			why = "the agent cannot check in: " + now.LastCheckIn.Error
		default:
			return nil
		}

		if delays.Wait(ctx) != nil {
			return errors.New(why)
		}
	}
}
