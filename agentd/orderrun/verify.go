package orderrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// tryInterval is the time between the starts of two tries, and tryTimeout limits one try.
	tryInterval = 5 * time.Second
	tryTimeout  = time.Minute
	// firstReachDelay grows to tryInterval. It is short, because agentd opens its socket a moment after a boot.
	firstReachDelay = 250 * time.Millisecond
	// bootPollInterval is how often the carrier asks whether the boot has finished.
	bootPollInterval = time.Second
	// depotTimeout is how long the depot has for an answer.
	depotTimeout = 15 * time.Second
	// exitUnverified is the exit code of an order whose script has succeeded, and whose reboot or verification has not.
	exitUnverified = 1
)

var (
	errSlept            = errors.New("the machine was suspended")
	errPlaneUnreachable = errors.New("the machine did not reach the plane")
	errNotPassed        = errors.New("verification did not pass")
	errSoakFailed       = errors.New("verification failed")
	errRebooted         = errors.New("the machine rebooted")
)

// failureCause returns the wire.OrderRecord.VerifyFailureCause of a failure, or "" if the phase says enough.
func failureCause(failure error) string {
	switch {
	case errors.Is(failure, errPlaneUnreachable):
		return wire.CauseNoPlane
	case errors.Is(failure, errNotPassed), errors.Is(failure, errSoakFailed):
		return wire.CauseVerifyFailed
	case errors.Is(failure, errRebooted):
		return wire.CauseBootLoop
	}
	return ""
}

// runVerifyPhase runs a verification with its soak. It returns without a change of the phase if both must begin again.
func (p *phaseRunner) runVerifyPhase(ctx context.Context) {
	if p.LastBootID != p.currentBootID {
		p.LastBootID = p.currentBootID
		p.UnplannedBoots++
		p.saveBestEffort()
		p.machine.printf("the machine rebooted; restarting verification")
	}

	if p.UnplannedBoots >= maxUnplannedBoots {
		p.undoOrFail(ctx, exitUnverified, fmt.Errorf("%w %d times during verification", errRebooted, p.UnplannedBoots))
		return
	}

	p.machine.sleptSinceLastCall()
	var warning string
	err := p.reachVerifyAndSoak(ctx)
	if err == nil {
		warning, err = p.tryStandaloneCheck(ctx)
	}

	switch {
	case errors.Is(err, errSlept):
		p.machine.printf("the machine was suspended; restarting verification")
	case err != nil && p.waitOutShutdown(ctx, p.machine.shutdownUnderway): // a shutdown stops the services before it stops this process
	case errors.Is(err, errPlaneUnreachable) && p.healthChecks != nil: // the plane can cause this, so it must not end a version (R53)
		p.undoOrFail(ctx, wire.ExitPlaneUnreached, err)
	case err != nil:
		p.undoOrFail(ctx, exitUnverified, err)
	case p.isUndoing():
		p.endWithFailure(wire.OrderUndone, "the change is undone")
	default:
		ofDepot := p.warnIfDepotUnreachable(ctx)
		p.result = &shim.Result{Warning: cmp.Or(warning, ofDepot)}
		p.machine.printf("the change is verified")
	}
}

// warnIfDepotUnreachable returns the warning for a depot that does not answer, or "". That is no reason for an undo, because the
// machine still gets orders.
func (p *phaseRunner) warnIfDepotUnreachable(ctx context.Context) string {
	try, cancel := context.WithTimeout(ctx, depotTimeout)
	defer cancel()
	err := p.machine.reachDepot(try)
	if err == nil || ctx.Err() != nil {
		return ""
	}
	if try.Err() != nil {
		err = fmt.Errorf("the depot did not respond within %v", depotTimeout)
	}
	p.machine.printf("warning: %v", err)
	return wire.WarningDepotUnreachable
}

func (p *phaseRunner) reachVerifyAndSoak(ctx context.Context) error {
	deadline := time.Now().Add(p.verifyTimeout())
	if p.phases.HasUndoOrReboot() {
		p.awaitEndOfBoot(ctx)
	}

	if err := p.retryReachPlaneUntil(ctx, deadline); err != nil {
		return err
	}
	if err := p.retryVerifyUntil(ctx, deadline); err != nil {
		return err
	}
	if p.isUndoing() || p.phases.SoakDuration() == 0 {
		return nil
	}

	if err := p.soak(ctx); err != nil {
		return err
	}

	return p.retryReachPlaneUntil(ctx, time.Now().Add(p.verifyTimeout())) // a change can cut the network late, and nobody could undo it then
}

// awaitEndOfBoot waits until the services have started, because a late one can cut the network. Some boots never finish,
// so it takes at most half of the time to verify.
func (p *phaseRunner) awaitEndOfBoot(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, p.verifyTimeout()/2)
	defer cancel()
	for p.machine.isBooting() {
		if err := sleep(ctx, bootPollInterval); errors.Is(err, context.DeadlineExceeded) {
			p.machine.printf("boot did not finish within %v; starting verification anyway", p.verifyTimeout()/2)
			return
		} else if err != nil {
			return
		}
	}
}

func (p *phaseRunner) verifyTimeout() time.Duration {
	return time.Duration(p.phases.WithinS) * time.Second
}

// checkNoSleepOrStop returns an error if the last try does not count.
func (p *phaseRunner) checkNoSleepOrStop(ctx context.Context) error {
	if ctx.Err() == nil && p.machine.sleptSinceLastCall() {
		return errSlept
	}
	return context.Cause(ctx)
}

// retryReachPlaneUntil returns nil as soon as the plane has answered.
func (p *phaseRunner) retryReachPlaneUntil(ctx context.Context, deadline time.Time) error {
	var failure error
	for delay := firstReachDelay; ; delay = min(2*delay, tryInterval) {
		began := time.Now()
		try, cancel := context.WithTimeout(ctx, min(time.Until(deadline), tryTimeout))
		err := p.machine.reportAndReachPlane(try)
		if failure == nil || try.Err() == nil { // an earlier error says more than the end of the time
			failure = err
		}

		cancel()
		if err != nil {
			sleep(ctx, min(delay-time.Since(began), time.Until(deadline)))
		}

		if disturbed := p.checkNoSleepOrStop(ctx); disturbed != nil || err == nil {
			return disturbed
		}
		if time.Until(deadline) <= 0 {
			return fmt.Errorf("%w within %v: %w", errPlaneUnreachable, p.verifyTimeout(), failure)
		}
	}
}

// retryVerifyUntil returns nil as soon as the verification has passed.
func (p *phaseRunner) retryVerifyUntil(ctx context.Context, deadline time.Time) error {
	for {
		began := time.Now()
		err := p.tryVerifyScript(ctx, max(min(time.Until(deadline), tryTimeout), time.Second), false)
		if err != nil {
			sleep(ctx, min(tryInterval-time.Since(began), time.Until(deadline)))
		}
		if disturbed := p.checkNoSleepOrStop(ctx); disturbed != nil || err == nil {
			return disturbed
		}
		if time.Until(deadline) <= 0 {
			return fmt.Errorf("%w within %v: %w", errNotPassed, p.verifyTimeout(), err)
		}
	}
}

// soak returns nil if every try has passed, the last one at the end of the soak. It can take a day, so a try that passes
// writes nothing to the disk and sends nothing (R45).
func (p *phaseRunner) soak(ctx context.Context) error {
	length := p.phases.SoakDuration()
	p.machine.printf("soaking for %v", length)
	p.enterPhase(wire.PhaseSoak)

	start := time.Now()
	for began := start; began.Sub(start) < length; {
		if err := sleep(ctx, min(tryInterval-time.Since(began), length-time.Since(start))); err != nil {
			return err
		}
		began = time.Now()
		err := p.tryVerifyScript(ctx, tryTimeout, true)
		if disturbed := p.checkNoSleepOrStop(ctx); disturbed != nil {
			return disturbed
		}
		if err != nil {
			return fmt.Errorf("%w after %v of the soak: %w", errSoakFailed, began.Sub(start).Round(time.Second), err)
		}
	}

	return nil
}

// tryVerifyScript runs the script that verifies, if the order has one.
func (p *phaseRunner) tryVerifyScript(ctx context.Context, limit time.Duration, quietly bool) error {
	step, name := p.currentVerifyStep()
	if step == "" {
		return nil
	}

	run := p.machine.runStep
	if quietly {
		run = p.machine.runStepQuietly
	}

	if r := run(ctx, step, limit); r.ExitCode != 0 {
		return stepError(string(name), r)
	}

	return nil
}
