package orderrun

import (
	"context"
	"fmt"
	"time"
)

// inhibitorTimeout is how long programs can hold a reboot back. The rest of shutdownTimeout is for the reboot itself.
const inhibitorTimeout = shutdownTimeout - 5*time.Minute

func (c *phaseRunner) runRebootPhase(ctx context.Context) {
	if c.LastBootID != c.currentBootID {
		c.machine.printf("the machine has booted")
	} else if err := c.rebootAndWait(ctx); err != nil {
		c.undoOrFail(ctx, exitUnverified, err)
		return
	}
	c.enterVerification()
}

// rebootAndWait waits for the machine to go down. It returns nil only if a shutdown that a script has requested is called off.
func (c *phaseRunner) rebootAndWait(ctx context.Context) error {
	c.machine.printf("waiting for the reboot")
	c.reportPhase(ctx)
	inTime, cancel := context.WithTimeout(ctx, shutdownTimeout)
	defer cancel()

	going := c.machine.shutdownPending
	if c.phases.Reboot && ctx.Err() == nil {
		going = func() bool { return true } // not every system shows that it shuts down
		if err := c.requestReboot(ctx); err != nil && !c.machine.shutdownUnderway() {
			return fmt.Errorf("cannot reboot: %w", err)
		}
	}

	c.waitOutShutdown(inTime, going)
	if ctx.Err() != nil || going() {
		return fmt.Errorf("the machine did not reboot within %v", shutdownTimeout)
	}

	return nil
}

// requestReboot waits for the inhibitors, and then requests the reboot. It begins again if the request is refused because
// a program has taken a lock in between.
func (c *phaseRunner) requestReboot(ctx context.Context) error {
	deadline := time.Now().Add(inhibitorTimeout)
	for c.PhaseStarts < maxStarts {
		inhibited, err := c.awaitInhibitors(ctx, deadline)
		if err != nil {
			return err
		}
		if err := c.saveStepAttempt(); err != nil {
			return err
		}
		err = c.machine.reboot(ctx, inhibited)
		if err == nil || inhibited || c.machine.shutdownInhibitors() == "" {
			return err
		}
	}

	return fmt.Errorf("the machine did not reboot after %d requests", maxStarts)
}

// awaitInhibitors returns when no program blocks a shutdown, or at the deadline. It reports whether one still does.
func (c *phaseRunner) awaitInhibitors(ctx context.Context, deadline time.Time) (inhibited bool, _ error) {
	named := ""
	for {
		holders := c.machine.shutdownInhibitors()
		switch {
		case holders == "":
			return false, nil
		case !time.Now().Before(deadline):
			c.machine.printf("rebooting after %v, although shutdowns are still blocked by %s", inhibitorTimeout, holders)
			return true, nil
		case holders != named:
			c.machine.printf("waiting to reboot because shutdowns are blocked by %s", holders)
			named = holders
		}

		if err := sleep(ctx, shutdownPollInterval); err != nil {
			return false, err
		}
	}
}
