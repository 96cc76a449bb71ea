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

// run applies the layout that render has computed.
func (c *serviceChange) run(ctx context.Context) (ServiceOutcome, error) {
	applied := servicestate.State{Version: c.req.Version, Written: c.renderedHashes, Details: c.next.Spec.Details}
	if err := c.compareFiles(ctx); err != nil {
		return ServiceOutcome{}, err
	}

	c.recordBootSupport(ctx)
	if !c.filesDiffer {
		if err := c.inst.writeServiceState(ctx, applied); err != nil { // for example, on a full disk
			c.inst.setup.Verbosef("%v", err)
		}
		return ServiceOutcome{}, nil
	}

	st, _ := c.inst.Status(ctx)
	why := c.refusalReason(st.Sessions)
	if c.onWorkstation || !c.inst.lacksRoot() {
		why = cmp.Or(c.unwritableWarning(ctx), why)
	}

	if why != nil {
		why = c.warningUnlessMinor(why)
		outcome := ServiceOutcome{Outdated: why, NeedsWorkstation: c.inst.lacksRoot(), Wanted: applied.Written, Ours: c.knownHashes}
		return outcome, c.keepOldFiles(ctx, why)
	}

	backups, err := c.backUpEdits(ctx)
	if err != nil {
		return ServiceOutcome{}, err
	}

	var j *journal
	if c.onWorkstation {
		if err := c.saveOldLayout(ctx); err != nil {
			return ServiceOutcome{}, err
		}
	}

	c.preserveDisabled(ctx)
	if !c.onWorkstation {
		if j, err = c.startRecovery(ctx); err != nil {
			return ServiceOutcome{}, err
		}
		if j.recoveryErr != nil && c.req.Unattended {
			why := c.warningUnlessMinor(outdatedWarning("nothing could restore them after a power cut: "+j.recoveryErr.Error(), updateOverSSH))
			return ServiceOutcome{Outdated: why}, errors.Join(c.keepOldFiles(ctx, why), c.closeJournal(ctx, j))
		}
	}

	failure := c.tryNewLayout(ctx, applied)
	if failure == nil {
		return ServiceOutcome{Applied: true, Backups: backups}, c.closeJournal(ctx, j)
	}

	ctx = context.WithoutCancel(ctx)
	if printed := c.startScriptError(ctx); printed != "" {
		failure = fmt.Errorf("%w\nthe start script prints: %s", failure, printed)
	}

	if err := c.restoreOldLayout(ctx); err != nil { // the journal stays, so the recovery service tries again
		return ServiceOutcome{}, fmt.Errorf("the new service files do not work: %w\ncannot restore the old ones: %w", failure, err)
	}

	failure = fmt.Errorf("restored the old service files, because the new ones do not work: %w", failure)
	return ServiceOutcome{}, errors.Join(failure, c.closeJournal(ctx, j))
}

// trialScript runs the start script $1 for two seconds, and prints the end of its output.
const trialScript = `{ "$1" </dev/null 2>&1 & sleep 2; kill $! 2>/dev/null; } | tail -c 1000`

// startScriptError returns what a new start script prints before it redirects its output. Supervisors such as runit and
// s6 keep no log of that. They are already running the script in a loop, so one more run does no harm.
func (c *serviceChange) startScriptError(ctx context.Context) string {
	if _, err := c.inst.Status(ctx); err == nil {
		return ""
	}

	for _, f := range c.next.Files {
		isScript := f.Mode&0o100 != 0 && bytes.HasPrefix(f.Content, []byte("#!/bin/sh\n"))
		startsAgent := len(c.next.Files) == 1 || bytes.Contains(f.Content, []byte(c.next.Spec.Argv[0]))
		takesVerbs := slices.Contains(c.next.Record.Start, f.Path)
		if isScript && startsAgent && !takesVerbs {
			out, _ := c.inst.Remote.RunForOutput(ctx, f.Owner == "root", hostshell.Script{Body: trialScript, Args: []string{f.Path}, Timeout: 10 * time.Second})
			return string(bytes.TrimSpace(out))
		}
	}

	return ""
}

// warningUnlessMinor returns the warning, or nil if the machine loses nothing essential by keeping its old files.
func (c *serviceChange) warningUnlessMinor(why *wire.Blocker) *wire.Blocker {
	if c.isMinor {
		return nil
	}
	return why
}

// keepOldFiles records why the old files stay. It puts back any that were moved away, so that the agent starts at the next boot.
func (c *serviceChange) keepOldFiles(ctx context.Context, why *wire.Blocker) error {
	if c.onWorkstation || !c.inst.lacksRoot() {
		if err := c.writeFiles(ctx, c.missingFiles); err != nil {
			c.inst.setup.warn("%v", err)
		}
	}

	state := c.state
	state.Version = c.req.Version
	state.Outdated = why
	if len(state.Written) == 0 { // the plugin of a released install will be pruned
		state.Written = osservice.Hashes(c.oldRendered)
	}

	return c.inst.writeServiceState(ctx, state)
}

func (inst *Installation) writeServiceState(ctx context.Context, state servicestate.State) error {
	_, err := inst.Remote.WriteFile(ctx, path.Join(inst.Dirs.Data, servicestate.File), state.Encode(), 0o600, false)
	return err
}

// tryNewLayout switches to the new layout, and returns nil once the agent has restarted and checked in.
func (c *serviceChange) tryNewLayout(ctx context.Context, applied servicestate.State) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	// After an interruption, neither the old nor the new files may look edited.
	both := c.state
	both.Written = slices.Concat(osservice.Hashes(c.old.Files), c.state.Written, applied.Written)
	both.Unproven = true
	both.Outdated = nil
	if err := c.inst.writeServiceState(ctx, both); err != nil {
		return err
	}

	before, _ := c.inst.Status(ctx)
	startedAtBoot := c.startsAtBoot(ctx, c.old)
	if err := c.unregisterIfReplaced(ctx, c.old, c.next); err != nil {
		return err
	}

	s, err := c.openService(ctx, c.next)
	if err != nil {
		return err
	}
	defer c.inst.setup.CloseManager(s.Manager)

	if err := c.writeLayout(ctx, c.next, c.old); err != nil {
		return err
	}
	if err := c.activate(ctx, s, c.next); err != nil {
		return err
	}
	if err := c.inst.awaitRestart(ctx, before); err != nil {
		return s.FailureWithLog(ctx, err.Error())
	}

	if st, err := s.Manager.Status(ctx, s.Host, s.Spec); err == nil && startedAtBoot && !st.AtBoot {
		return errors.New("the service would no longer start at boot")
	}

	if c.switchesManager() {
		if err := c.inst.removeLimits(ctx); err != nil {
			c.inst.setup.Verbosef("%v", err)
		}
	}

	return c.inst.writeServiceState(ctx, applied)
}

// restoreOldLayout returns to the old layout. It fails only if the files cannot be written, because the new plugin may be too
// broken to stop its service, and the old service may not have worked either.
func (c *serviceChange) restoreOldLayout(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	before, _ := c.inst.Status(ctx)
	if err := c.unregisterIfReplaced(ctx, c.next, c.old); err != nil {
		c.inst.setup.Verbosef("cannot remove the new service: %v", err)
	}

	if err := errors.Join(c.writeLayout(ctx, c.old, c.next), c.inst.writeServiceState(ctx, c.state)); err != nil {
		return err
	}

	s, err := c.openService(ctx, c.old)
	if err == nil {
		defer c.inst.setup.CloseManager(s.Manager)
		err = c.activate(ctx, s, c.old)
	}
	if err == nil {
		err = c.inst.awaitRestart(ctx, before)
	}
	if err != nil {
		c.inst.setup.warn("the agent has not checked in under the old service files either: %v", err)
	}

	return nil
}

func (c *serviceChange) startsAtBoot(ctx context.Context, l layout) bool {
	s, err := c.openService(ctx, l)
	if err != nil {
		return false
	}
	defer c.inst.setup.CloseManager(s.Manager)
	st, err := s.Manager.Status(ctx, s.Host, s.Spec)
	return err == nil && st.AtBoot
}

// unregisterIfReplaced unregisters the service `from`, unless `to` is the same service with other files.
func (c *serviceChange) unregisterIfReplaced(ctx context.Context, from, to layout) error {
	sameUnit := from.Record.Manager == to.Record.Manager && from.Record.Unit == to.Record.Unit
	if sameUnit && maps.Equal(from.Spec.Details, to.Spec.Details) {
		return nil
	}
	return c.unregister(ctx, from)
}

func (c *serviceChange) unregister(ctx context.Context, l layout) error {
	s, err := c.openService(ctx, l)
	if err != nil {
		return err
	}
	defer c.inst.setup.CloseManager(s.Manager)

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
		if err := c.inst.Remote.Remove(ctx, f.Owner == "root", f.Path); err != nil {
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
		if _, err := c.inst.writeFile(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// writeLayout writes the files and the record of a layout, and removes the files that only `replaced` has.
func (c *serviceChange) writeLayout(ctx context.Context, l, replaced layout) error {
	s := &osservice.Service{Spec: l.Spec, WriteFile: c.inst.writeFile}
	if err := errors.Join(s.WriteGuard(ctx), c.writeFiles(ctx, l.Files), s.WriteRecord(ctx, l.Record)); err != nil {
		return err
	}
	dropped := slices.DeleteFunc(slices.Clone(replaced.Files), func(f sdk.File) bool { return hasPath(l.Files, f.Path) })
	return c.removeFiles(ctx, dropped)
}

// activate makes the service manager use the files on the disk, now and, unless l is disabled, at boot.
func (c *serviceChange) activate(ctx context.Context, s *osservice.Service, l layout) error {
	if err := s.Manager.Reload(ctx, s.Host, s.Spec); err != nil {
		return err
	}

	if !l.Disabled {
		if err := s.Manager.Enable(ctx, s.Host, s.Spec); err != nil && !errors.Is(err, sdk.ErrUnsupported) {
			return err
		}
	}

	if err := osservice.Flush(ctx, c.inst.Remote); err != nil {
		return err
	}
	if err := s.Restart(ctx); err != nil {
		return err
	}

	return s.AwaitRunning(ctx)
}

// awaitRestart waits until a process other than the one that reported `before` has checked in.
func (inst *Installation) awaitRestart(ctx context.Context, before wire.AgentStatus) error {
	ctx, cancel := context.WithTimeout(ctx, checkInTimeout)
	defer cancel()

	why := "the agent does not respond"
	for delays := agentPollDelays(); ; {
		now, err := inst.Status(ctx)
		switch {
		case err != nil:
		case before.StartedAt != nil && !now.RestartedSince(&before):
			why = "the service manager did not restart the agent"
		case now.LastCheck == nil:
			why = "the agent has not checked in"
		case !now.LastCheck.OK:
			why = "the agent cannot check in: " + now.LastCheck.Error
		default:
			return nil
		}

		if delays.Wait(ctx) != nil {
			return errors.New(why)
		}
	}
}
