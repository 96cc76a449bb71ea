package steps

import (
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// VersionChange moves an installation from one version to another. Install, update and rollback share it.
type VersionChange struct {
	Progress  *Progress
	Inst      *Installation
	From      string // the version to return to if the change fails, or ""
	To        string
	AgentDown bool // agentd does not answer, so the service manager has to restart it
	// checkedIn means that the new version has completed a check-in, so any failure is that it did not keep running.
	checkedIn bool
}

// The steps that start the agent.
const (
	stepRestart      = "restart"
	stepFirstCheckIn = "first-check"
)

// checkMayChange returns an error if an update or rollback must leave the machine alone.
func (inst *Installation) checkMayChange(ctx context.Context, agentDown bool) error {
	if agentDown {
		return inst.refuseDisabled(ctx)
	}
	return inst.refuseVolatileDisk(ctx)
}

// restart runs the steps "restart" and "first-check". If agentd answers, restartAgent() restarts it as the other version.
func (c VersionChange) restart(ctx context.Context, restartAgent func(context.Context) error) error {
	begin := c.Inst.recentMachineTime()
	if c.AgentDown && c.To != "" { // the service files may be the reason; a failure shows again below
		c.applyService(ctx, c.To, c.From)
	}

	err := c.Progress.RunStep(ctx, stepRestart, func(ctx context.Context) (bool, string, error) {
		if c.AgentDown {
			return false, "by the service manager", c.Inst.restartService(ctx)
		}
		return false, "", restartAgent(ctx)
	})
	if err != nil {
		return err
	}

	return c.Progress.RunRequired(ctx, stepFirstCheckIn, func(ctx context.Context) error {
		if _, err := c.Inst.AwaitCheckIn(ctx, begin); err != nil {
			return err
		}
		if c.To != "" && !c.Inst.RunsVersion(ctx, c.To) { // it has crashed, and the check-in came from the former version
			return errVersionExited(c.To)
		}
		return nil
	})
}

// commitOrUndo makes the new version current if restart has succeeded, and otherwise undoes the change. restartErr is
// the result of restart.
func (c VersionChange) commitOrUndo(ctx context.Context, restartErr error) error {
	if restartErr != nil && fault.Of(restartErr).Code == wire.CodeConflict { // agentd has refused, so nothing has changed
		c.Inst.SetSkippedVersion(ctx, c.Inst.DiskState.SkippedVersion)
		return fault.New(fault.Refused, wire.CodeConflict, "%w", restartErr).
			WithHint("try again when the order has finished; to find it, run fleet order ls --state running")
	}

	if restartErr != nil {
		return c.Undo(ctx, restartErr)
	}
	if err := c.Inst.CommitTrial(ctx, c.To); err != nil {
		return c.Undo(ctx, err)
	}

	return nil
}

// Undo returns to the former version after the new one has failed to complete a check-in, or to keep running. It
// also restores the edits that this change overwrote.
func (c VersionChange) Undo(ctx context.Context, why error) error {
	if ctx.Err() != nil {
		return why
	}

	if c.From == "" {
		c.restoreEdits(ctx)
		return why
	}

	begin := c.Inst.recentMachineTime()
	err := c.Progress.RunStep(ctx, "rollback", func(ctx context.Context) (bool, string, error) {
		// Record the failed version first, so that no automatic update installs it again.
		c.Inst.SetSkippedVersion(ctx, c.To)
		if err := c.Inst.SetCurrent(ctx, c.From); err != nil {
			return false, "", err
		}
		if c.checkedIn || HasCode(why, codeVersionEnded) {
			c.Inst.recordRollback(ctx, c.To, c.From)
		}

		// setCurrentUnlessIntact may have pointed the "previous" symlink at the failed version. Restore its old target, so that a
		// later rollback does not return to the failed version. If that target is now current, there is no previous version.
		previous := c.Inst.DiskState.previousVersion
		if previous == c.From {
			previous = ""
		}

		if err := c.Inst.setPrevious(ctx, previous); err != nil {
			return false, "", err
		}

		c.restoreEdits(ctx)
		if _, err := c.Inst.ApplyService(ctx, ServiceRequest{Version: c.From}, c.To); err != nil {
			c.Inst.setup.warn("%v", err)
		}

		st, err := c.Inst.Status(ctx)
		if err != nil || st.Artifact != c.From { // restart unless agentd is already back on the former version
			if err := c.Inst.restartService(ctx); err != nil {
				return false, "", err
			}
		}

		_, err = c.Inst.AwaitCheckIn(ctx, begin)
		if HasCode(err, "no_check") {
			// The former version cannot complete a check-in either, so the new version may not be at fault. Allow
			// automatic updates to try the new version again.
			c.Inst.SetSkippedVersion(ctx, c.Inst.DiskState.SkippedVersion)
		}

		return false, c.From, nil
	})
	if err != nil {
		return fmt.Errorf("%w; rollback to the previous version failed: %w", why, err)
	}

	return fault.New(fault.Failure, "rolled_back", "the new version failed, so the machine was rolled back to the previous version: %w", why)
}

// recentMachineTime returns a moment shortly before the present on the machine's clock, whose offset is known only roughly.
func (inst *Installation) recentMachineTime() time.Time {
	return time.Now().Add(inst.Facts.ClockOffset).Add(-2 * time.Second)
}
