package install

import (
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/fault"
)

// versionChange moves an installation from one version to another. Install, update and rollback share it.
type versionChange struct {
	progress  *progress
	inst      *installation
	from      string // the version to return to if the change fails, or ""
	to        string
	agentDown bool // agentd does not answer, so the service manager has to restart it
}

// restart runs the steps "restart" and "first-check". If agentd answers, become() restarts it as the other version.
func (c versionChange) restart(ctx context.Context, become func(context.Context) error) error {
	begin := c.inst.justNow()
	err := c.progress.step(ctx, "restart", func(ctx context.Context) (bool, string, error) {
		if c.agentDown {
			return false, "by the service manager", c.inst.restartService(ctx)
		}
		return false, "", become(ctx)
	})
	if err != nil {
		return err
	}
	return c.progress.require(ctx, "first-check", func(ctx context.Context) error {
		if _, err := c.inst.awaitCheck(ctx, begin); err != nil {
			return err
		}
		if c.to != "" && !c.inst.runsVersion(ctx, c.to) { // it has crashed, and the check came from the former version
			return errVersionEnded(c.to)
		}
		return nil
	})
}

// finish makes the new version current if restart has succeeded, and otherwise undoes the change. restartErr is
// the result of restart.
func (c versionChange) finish(ctx context.Context, restartErr error) error {
	if restartErr != nil {
		return c.undo(ctx, restartErr)
	}
	if err := c.inst.makeCurrent(ctx, c.to); err != nil {
		return c.undo(ctx, err)
	}
	return nil
}

// undo returns to the former version after the new one has failed to complete a check, or to keep running.
func (c versionChange) undo(ctx context.Context, why error) error {
	if c.from == "" || ctx.Err() != nil {
		return why
	}
	begin := c.inst.justNow()
	err := c.progress.step(ctx, "rollback", func(ctx context.Context) (bool, string, error) {
		// Record the failed version first, so that no automatic update installs it again.
		c.inst.setHeld(ctx, c.to)
		if err := c.inst.setCurrent(ctx, c.from); err != nil {
			return false, "", err
		}
		if hasCode(why, codeVersionEnded) {
			c.inst.noteReturn(ctx, c.to, c.from)
		}
		// setCurrent may have pointed the "previous" symlink at the failed version. Restore its old target, so that a
		// later rollback does not return to the failed version.
		if previous := c.inst.found.previous; previous != c.from {
			if err := c.inst.setPrevious(ctx, previous); err != nil {
				return false, "", err
			}
		}
		st, err := c.inst.status(ctx)
		if err != nil || st.Artifact != c.from { // restart unless agentd is already back on the former version
			if err := c.inst.restartService(ctx); err != nil {
				return false, "", err
			}
		}
		_, err = c.inst.awaitCheck(ctx, begin)
		if hasCode(err, "no_check") {
			// The former version cannot complete a check either, so the new version may not be at fault. Allow
			// automatic updates to try the new version again.
			c.inst.setHeld(ctx, c.inst.found.held)
		}
		return false, c.from, nil
	})
	if err != nil {
		return fmt.Errorf("%w; the rollback to the former version failed: %w", why, err)
	}
	return fault.New(fault.Failure, "rolled_back", "the machine runs the former version again, because the new version failed: %w", why)
}

// justNow returns a moment shortly before the present on the machine's clock, whose offset is known only roughly.
func (inst *installation) justNow() time.Time {
	return time.Now().Add(inst.facts.ClockOffset).Add(-2 * time.Second)
}
