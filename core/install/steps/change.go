package steps

import (
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// VersionChange moves an installation from one version to another. An install (Activation) and an update switch in these phases:
//
//  1. selectTarget leaves "current" on the working version if the target gets a trial run, and otherwise moves it.
//  2. agentd restarts as the target. Before a trial, the caller marks the target as skipped, so that automatic updates do not
//     retry it if this process dies. If work has just started, withdrawIfDeferred ends the change.
//  3. After the target's first check-in, Installation.CommitTrial makes it current.
//  4. finish removes the mark and the old versions. After a failure, Undo returns to the fallback version instead.
//
// Each caller has its own phase 2. An install registers the service first, which can start or restart agentd, and accepts any
// check-in. An update needs a new check-in, and changes the service files only after phase 3. A rollback shares phases 2 and 3
// with an update.
type VersionChange struct {
	Runner          *StepRunner
	Inst            *Installation
	FallbackVersion string // the version to return to if the change fails, or ""
	TargetVersion   string
	AgentDown       bool // agentd does not answer, so the service manager has to restart it
	// targetCheckedIn means that the new version has completed a check-in, so any failure is that it did not keep running.
	targetCheckedIn bool
	isRollback      bool
}

// The steps that start the agent.
const (
	stepRestart      = "restart"
	stepFirstCheckIn = "first-check"
)

// codeRolledBack means that a change failed, and that the machine is back on the version that it had before.
const codeRolledBack = "rolled_back"

// checkMaySwitchVersion returns an error if an update or rollback must leave the machine alone.
func (inst *Installation) checkMaySwitchVersion(ctx context.Context, agentDown bool) error {
	if agentDown {
		return inst.refuseDisabledService(ctx)
	}
	return inst.refuseVolatileDisk(ctx)
}

// fallbackFor returns the version to return to if a change to target fails, or "".
func (inst *Installation) fallbackFor(target string) string {
	if inst.DiskState.CurrentVersion == target { // an interrupted update has already pointed "current" at it
		return inst.DiskState.previousVersion
	}
	return inst.DiskState.CurrentVersion
}

// selectTarget makes the target current, unless it gets a trial run first. Only a running agentd can start a trial.
func (c VersionChange) selectTarget(ctx context.Context, withTrial bool) error {
	if withTrial {
		return nil
	}
	return c.Inst.SetCurrentVersion(ctx, c.TargetVersion)
}

// withdrawIfDeferred reports whether the restart was refused because work has just started. The target has not run then, so
// it is no longer skipped.
func (c VersionChange) withdrawIfDeferred(ctx context.Context, restartErr error) bool {
	if !HasCode(restartErr, wire.CodeDeferred) {
		return false
	}
	c.Inst.restoreSkippedVersion(ctx)
	return true
}

// restartAndAwaitCheckIn runs the steps "restart" and "first-check". If agentd answers, restartAgent() restarts it as the
// other version.
func (c VersionChange) restartAndAwaitCheckIn(ctx context.Context, restartAgent func(context.Context) error) error {
	begin := c.Inst.recentMachineTime()
	if c.AgentDown && c.TargetVersion != "" { // the service files may be the reason; a failure shows again below
		c.applyServiceFiles(ctx, c.TargetVersion, c.FallbackVersion)
	}

	err := c.Runner.RunStep(ctx, stepRestart, func(ctx context.Context) (bool, string, error) {
		switch {
		case c.AgentDown && c.isRollback:
			return false, "by the service manager", c.Inst.restartAsEarlierVersion(ctx, c.TargetVersion, c.FallbackVersion)
		case c.AgentDown:
			return false, "by the service manager", c.Inst.restartService(ctx)
		}
		return false, "", restartAgent(ctx)
	})
	if err != nil {
		return err
	}

	return c.Runner.RunSimpleStep(ctx, stepFirstCheckIn, func(ctx context.Context) error {
		if _, err := c.Inst.AwaitCheckIn(ctx, begin); err != nil {
			return err
		}
		if c.TargetVersion != "" && !c.Inst.MayBeRunningVersion(ctx, c.TargetVersion) { // it has crashed, and the check-in came from the former version
			return errVersionExited(c.TargetVersion)
		}
		return nil
	})
}

// commitOrUndo makes the new version current if restart has succeeded, and otherwise undoes the change. restartErr is
// the result of restart.
func (c VersionChange) commitOrUndo(ctx context.Context, restartErr error) error {
	if restartErr != nil && fault.Of(restartErr).Code == wire.CodeConflict { // agentd has refused, so nothing has changed
		c.Inst.restoreSkippedVersion(ctx)
		return fault.New(fault.Refused, wire.CodeConflict, "%w", restartErr).
			WithHint("try again when the order has finished; to find it, run fleet order ls --state running")
	}

	if restartErr != nil {
		return c.Undo(ctx, restartErr)
	}
	if err := c.Inst.CommitTrial(ctx, c.TargetVersion); err != nil {
		return c.Undo(ctx, err)
	}

	return nil
}

// finish cleans up after the target has become current.
func (c VersionChange) finish(ctx context.Context, clearSkipped bool) {
	if clearSkipped {
		c.Inst.SetSkippedVersion(ctx, "")
	}
	c.Inst.PruneVersions(ctx)
}

// Undo returns to the former version after the new one has failed to complete a check-in, or to keep running. It
// also restores the edits that this change overwrote.
func (c VersionChange) Undo(ctx context.Context, why error) error {
	if ctx.Err() != nil {
		return why
	}

	if c.FallbackVersion == "" {
		c.restoreServiceFileEdits(ctx)
		return why
	}

	begin := c.Inst.recentMachineTime()
	err := c.Runner.RunStep(ctx, "rollback", func(ctx context.Context) (bool, string, error) {
		// Record the failed version first, so that no automatic update installs it again.
		skipped := c.TargetVersion
		if c.isRollback { // a skipped previous version would pass for a finished rollback
			skipped = c.Inst.DiskState.SkippedVersion
		}
		c.Inst.SetSkippedVersion(ctx, skipped)
		if err := c.Inst.SetCurrentVersion(ctx, c.FallbackVersion); err != nil {
			return false, "", err
		}
		if c.targetCheckedIn || HasCode(why, codeVersionEnded) {
			c.Inst.recordCrashRollback(ctx, c.TargetVersion, c.FallbackVersion)
		}

		// SetCurrentVersion may have pointed the "previous" symlink at the failed version. Restore its old target, so that a
		// later rollback does not return to the failed version. If that target is now current, there is no previous version.
		previous := c.Inst.DiskState.previousVersion
		if previous == c.FallbackVersion {
			previous = ""
		}

		if err := c.Inst.setPreviousVersion(ctx, previous); err != nil {
			return false, "", err
		}

		c.restoreServiceFileEdits(ctx)
		if _, err := c.Inst.ApplyServiceFiles(ctx, ServiceRequest{VersionID: c.FallbackVersion}, c.TargetVersion); err != nil {
			c.Inst.deps.warn("%v", err)
		}

		st, err := c.Inst.AgentStatus(ctx)
		if err != nil || st.ArtifactHash != c.FallbackVersion { // restart unless agentd is already back on the former version
			if err := c.Inst.restartAsEarlierVersion(ctx, c.FallbackVersion, c.TargetVersion); err != nil {
				return false, "", err
			}
		}

		_, err = c.Inst.AwaitCheckIn(ctx, begin)
		if HasCode(err, "no_check") {
			// The former version cannot complete a check-in either, so the new version may not be at fault. Allow
			// automatic updates to try the new version again.
			c.Inst.restoreSkippedVersion(ctx)
		}

		return false, c.FallbackVersion, nil
	})
	if err != nil {
		err = fmt.Errorf("%w; rollback to the previous version failed: %w", why, err)
	} else {
		err = fault.New(fault.Failure, codeRolledBack, "the new version failed, so the machine was rolled back to the previous version: %w", why)
	}

	if c.AgentDown { // the change is not what stopped it
		return err
	}
	return c.Inst.withStoppedAgentHint(ctx, err)
}

// restoreSkippedVersion withdraws the exclusion of a target that was not at fault.
func (inst *Installation) restoreSkippedVersion(ctx context.Context) {
	inst.SetSkippedVersion(ctx, inst.DiskState.SkippedVersion)
}

// recentMachineTime returns a moment shortly before the present on the machine's clock, whose offset is known only roughly.
func (inst *Installation) recentMachineTime() time.Time {
	return time.Now().Add(inst.Facts.ClockOffset).Add(-2 * time.Second)
}
