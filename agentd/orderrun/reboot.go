package orderrun

import (
	"context"
	"fmt"
	"time"
)

// inhibitorTimeout is how long programs can hold a reboot back. The rest of shutdownTimeout is for the reboot itself.
const inhibitorTimeout = shutdownTimeout - 5*time.Minute

func (p *phaseRunner) runRebootPhase(ctx context.Context) {
	if p.LastBootID != p.currentBootID {
		p.machine.printf("the machine has booted")
	} else if err := p.rebootAndWait(ctx); err != nil {
		p.undoOrFail(ctx, exitUnverified, err)
		return
	}
	p.enterVerification()
}

// rebootAndWait waits for the machine to go down. It returns nil only if a shutdown that a script has requested is called off.
func (p *phaseRunner) rebootAndWait(ctx context.Context) error {
	p.machine.printf("waiting for the reboot")
	p.reportPhase(ctx)
	inTime, cancel := context.WithTimeout(ctx, shutdownTimeout)
	defer cancel()

	going := p.machine.shutdownPending
	if p.phases.Reboot && ctx.Err() == nil {
		going = func() bool { return true } // not every system shows that it shuts down
		if err := p.requestReboot(ctx); err != nil && !p.machine.shutdownUnderway() {
			return fmt.Errorf("cannot reboot: %w", err)
		}
	}

	p.waitOutShutdown(inTime, going)
	if ctx.Err() != nil || going() {
		return fmt.Errorf("the machine did not reboot within %v", shutdownTimeout)
	}

	return nil
}

// requestReboot waits for the inhibitors, and then requests the reboot. It begins again if the request is refused because
// a program has taken a lock in between.
func (p *phaseRunner) requestReboot(ctx context.Context) error {
	deadline := time.Now().Add(inhibitorTimeout)
	for p.PhaseStarts < maxStarts {
		inhibited, err := p.awaitInhibitors(ctx, deadline)
		if err != nil {
			return err
		}
		if err := p.saveStepAttempt(); err != nil {
			return err
		}
		err = p.machine.reboot(ctx, inhibited)
		if err == nil || inhibited || p.machine.shutdownInhibitors() == "" {
			return err
		}
	}

	return fmt.Errorf("the machine did not reboot after %d requests", maxStarts)
}

// awaitInhibitors returns when no program blocks a shutdown, or at the deadline. It reports whether one still does.
func (p *phaseRunner) awaitInhibitors(ctx context.Context, deadline time.Time) (inhibited bool, _ error) {
	named := ""
	for {
		holders := p.machine.shutdownInhibitors()
		switch {
		case holders == "":
			return false, nil
		case !time.Now().Before(deadline):
			p.machine.printf("rebooting after %v, although shutdowns are still blocked by %s", inhibitorTimeout, holders)
			return true, nil
		case holders != named:
			p.machine.printf("waiting to reboot because shutdowns are blocked by %s", holders)
			named = holders
		}

		if err := sleep(ctx, shutdownPollInterval); err != nil {
			return false, err
		}
	}
}
