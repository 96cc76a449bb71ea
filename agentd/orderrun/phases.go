package orderrun

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/agentd/hostshutdown"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// maxStarts is how often the undo starts, and how often a reboot is requested.
	maxStarts = 3
	// maxUnplannedBoots is the number of unplanned boots at which a verification has failed.
	maxUnplannedBoots = 3
	// stopPollInterval is how often the carrier polls for requests to stop.
	stopPollInterval = 200 * time.Millisecond
	// shutdownPollInterval is how often it polls a shutdown that it waits for, and shutdownTimeout is how long it waits.
	shutdownPollInterval = 2 * time.Second
	shutdownTimeout      = hostshutdown.PendingWindow + 5*time.Minute
	// reportTimeout is how long a step that can take the machine away waits for the plane to learn of it.
	reportTimeout = 5 * time.Second
)

// machine is what the phases act on. The name of a step is wire.PhaseScript, PhaseVerify, PhaseUndo,
// PhaseUndoVerify or stepCheck.
type machine interface {
	// stageFilesAndScripts puts the files and scripts on the disk.
	stageFilesAndScripts(ctx context.Context) error
	savePhaseState(phaseState) error
	// runStep runs a step until it ends, the context ends, or the limit has passed. A limit of 0 is none.
	runStep(ctx context.Context, step string, limit time.Duration) shim.Result
	// runStepQuietly is like runStep, but a step that succeeds adds nothing to the output.
	runStepQuietly(ctx context.Context, step string, limit time.Duration) shim.Result
	// lastStepResult returns how the last run of a step has ended, if that is known. clearStepResult makes it unknown.
	lastStepResult(step string) (shim.Result, bool)
	clearStepResult(step string)
	// reportAndReachPlane makes agentd report the phase, and returns nil if the plane has answered a new process.
	reportAndReachPlane(ctx context.Context) error
	// reachDepot does the same for the order's depot. It returns nil if the order has none.
	reachDepot(ctx context.Context) error
	reboot(ctx context.Context, despiteInhibitors bool) error
	// shutdownInhibitors names the programs that block a shutdown, or returns "".
	shutdownInhibitors() string
	isBooting() bool
	shutdownPending() bool
	shutdownUnderway() bool
	// planeClockOffset returns the plane's clock minus the machine's.
	planeClockOffset(ctx context.Context) time.Duration
	zone() *time.Location
	// isSignerOrAuthorRejected reports whether the machine no longer accepts the signer or the author of the order.
	isSignerOrAuthorRejected(ctx context.Context) bool
	// sleptSinceLastCall reports whether the machine has slept since the last call.
	sleptSinceLastCall() bool
	// stopRequestCauses returns the causes of the requests to stop so far. It is safe for concurrent use.
	stopRequestCauses() []string
	// printf adds a line to the order's output.
	printf(format string, args ...any)
}

// phaseState is the content of shim.PhaseFile. Later versions of agentd must be able to read it.
type phaseState struct {
	Phase          string `json:"phase"`
	PhaseStarts    int    `json:"starts,omitempty"` // how often the phase has started its step or requested its reboot
	LastBootID     string `json:"boot,omitempty"`   // the boot in which the last step or verification began
	UnplannedBoots int    `json:"boots,omitempty"`  // the unplanned boots during this verification and its soak
	FailedPhase    string `json:"failed,omitempty"` // the phase that has failed first
	FailureExit    int    `json:"exit,omitempty"`   // the exit code for that failure
	FailureCause   string `json:"cause,omitempty"`  // see wire.OrderRecord.VerifyFailureCause
}

// phaseRunner takes an order through its phases.
type phaseRunner struct {
	phaseState
	machine       machine
	phases        *wire.OrderPhases // nil if the order has only files
	scriptTimeout time.Duration     // of the script and of the undo, or 0
	startBy       time.Time         // the script must begin before this time, unless it is zero
	window        wire.DailyWindow
	healthChecks  *ReleaseChecks // nil unless the order is that of a release
	currentBootID string         // the current boot

	result *shim.Result // nil until the order has ended
}

// run returns the result of the order. It returns nil if the order has no phases, and its command is due.
func (p *phaseRunner) run() *shim.Result {
	for p.result == nil && (p.phases != nil || p.Phase == wire.PhaseDownload) {
		p.runPhase()
	}
	return p.result
}

func (p *phaseRunner) runPhase() {
	ctx, release := p.phaseContext()
	defer release()

	switch p.Phase {
	case wire.PhaseDownload:
		p.runDownloadPhase(ctx)
	case wire.PhaseScript:
		p.runScript(ctx)
	case wire.PhaseReboot, wire.PhaseUndoReboot:
		p.runRebootPhase(ctx)
	case wire.PhaseUndo:
		p.runUndo(ctx)
	default:
		p.runVerifyPhase(ctx)
	}
}

func (p *phaseRunner) isUndoing() bool {
	return wire.PhaseRank(p.Phase) >= wire.PhaseRank(wire.PhaseUndo)
}

var errStopped = errors.New("a user stopped the order")

// phaseContext returns the context of the current phase. The first request to stop ends the phases before the undo, and
// the second one ends the others.
func (p *phaseRunner) phaseContext() (_ context.Context, release func()) {
	tolerated := 0
	if p.isUndoing() {
		tolerated = 1
	}
	return stopRequestContext(p.machine, tolerated)
}

// stopRequestContext returns a context that ends when there are more requests to stop than `tolerated`.
func stopRequestContext(m machine, tolerated int) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(context.Background())
	poll := func() {
		if len(m.stopRequestCauses()) > tolerated {
			cancel(errStopped)
		}
	}

	poll()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for sleep(ctx, stopPollInterval) == nil {
			poll()
		}
	}()

	return ctx, func() {
		cancel(nil)
		<-done
	}
}

// sleep returns after the time, or with the cause of the context's end. It does not count sleep.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return context.Cause(ctx)
}

// enterPhase begins another phase.
func (p *phaseRunner) enterPhase(phase string) {
	p.Phase = phase
	p.PhaseStarts = 0
	p.saveBestEffort()
}

// saveBestEffort saves a state whose loss is safe.
func (p *phaseRunner) saveBestEffort() {
	if err := p.machine.savePhaseState(p.phaseState); err != nil {
		p.machine.printf("cannot record the phase %s: %v", p.Phase, err)
	}
}

// runDownloadPhase brings the files, and then waits until the command can begin.
func (p *phaseRunner) runDownloadPhase(ctx context.Context) {
	inTime := ctx
	if !p.startBy.IsZero() { // a download that cannot be used any more only costs data
		var cancel func()
		inTime, cancel = context.WithDeadline(ctx, p.startDeadline(ctx))
		defer cancel()
	}

	if err := p.machine.stageFilesAndScripts(inTime); err != nil && inTime.Err() != nil {
		p.endWithoutRunning(ctx, wire.OrderExpiredCode, errors.New("the order expired during the download"))
	} else if err != nil {
		p.endWithoutRunning(ctx, "", err)
	} else if p.phases != nil {
		p.awaitWindow(ctx) // the plane can tell this wait from a command that runs
		p.enterPhase(wire.PhaseScript)
	} else if p.awaitStartOrAbort(ctx) {
		p.Phase = wire.PhaseScript
	}
}

// awaitStartOrAbort waits for the window and for a pending shutdown, and ends the order if its command must not begin any more.
func (p *phaseRunner) awaitStartOrAbort(ctx context.Context) bool {
	p.awaitWindow(ctx)
	p.waitOutShutdown(ctx, p.machine.shutdownPending)
	expired := !p.startBy.IsZero() && time.Until(p.startDeadline(ctx)) <= 0
	switch {
	case ctx.Err() != nil:
		p.endWithoutRunning(ctx, "", errStopped)
	case expired:
		p.endWithoutRunning(ctx, wire.OrderExpiredCode, errors.New("the order has expired"))
	case p.machine.isSignerOrAuthorRejected(ctx):
		p.endWithoutRunning(ctx, wire.OrderAuthorEnded, errors.New("the order's author or signer no longer has a valid key"))
	}

	return p.result == nil
}

// endWithoutRunning ends an order that has changed nothing.
func (p *phaseRunner) endWithoutRunning(ctx context.Context, code string, why error) {
	p.result = &shim.Result{ExitCode: ExitNotRun, CauseCode: code, FailedPhase: p.Phase}
	if failure, ok := errors.AsType[*startError](why); ok {
		p.result.ExitCode = failure.exitCode()
		p.result.FailedPhase = wire.PhaseScript
	}
	if errors.Is(why, shim.ErrFileSystemUnresponsive) {
		p.result.CauseCode = wire.OrderTimedOut
	}
	if ctx.Err() != nil {
		why = errStopped
		p.result.ExitCode = wire.ExitCutOff
		p.result.CauseCode = p.machine.stopRequestCauses()[0]
	}
	p.machine.printf("the command was not run because %v", why)
}

// waitOutShutdown waits while a shutdown is going on, so it usually does not return. It reports whether there was a shutdown
// that has been called off.
func (p *phaseRunner) waitOutShutdown(ctx context.Context, going func() bool) (calledOff bool) {
	deadline := time.Now().Add(shutdownTimeout)
	for going() {
		if sleep(ctx, shutdownPollInterval) != nil || time.Now().After(deadline) {
			return false
		}
		calledOff = true
	}
	return calledOff
}

// reportPhase gives the plane a chance to learn the phase.
func (p *phaseRunner) reportPhase(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	p.machine.reportAndReachPlane(ctx)
}

// saveStepAttempt records that the phase starts its step or requests its reboot once more.
func (p *phaseRunner) saveStepAttempt() error {
	p.PhaseStarts++
	p.LastBootID = p.currentBootID
	return p.machine.savePhaseState(p.phaseState)
}

func (p *phaseRunner) runScript(ctx context.Context) {
	r, known := p.machine.lastStepResult(wire.PhaseScript)
	switch {
	case p.PhaseStarts == 0:
		p.reportPhase(ctx)
		if !p.awaitStartOrAbort(ctx) {
			return
		}
		if err := p.saveStepAttempt(); err != nil {
			p.endWithoutRunning(ctx, "", fmt.Errorf("its start could not be recorded: %w", err))
			return
		}
		r = p.machine.runStep(ctx, wire.PhaseScript, p.scriptTimeout)
	case !known:
		r = shim.Result{ExitCode: wire.ExitCutOff, CauseCode: wire.OrderInterrupted}
	}

	switch {
	case r.StartFailed:
		p.result = &shim.Result{ExitCode: r.ExitCode, CauseCode: r.CauseCode, FailedPhase: p.Phase}
	case r.ExitCode != 0:
		p.undoOrFail(ctx, r.ExitCode, stepError("the script", r))
	default:
		p.enterRebootOrVerify(wire.PhaseReboot)
	}
}

func (p *phaseRunner) runUndo(ctx context.Context) {
	r, known := p.machine.lastStepResult(wire.PhaseUndo)
	if p.PhaseStarts == 0 || !known {
		p.waitOutShutdown(ctx, p.machine.shutdownUnderway)
		switch {
		case ctx.Err() != nil:
			p.undoOrFail(ctx, p.FailureExit, errStopped)
			return
		case p.PhaseStarts == maxStarts:
			p.undoOrFail(ctx, p.FailureExit, fmt.Errorf("the undo was interrupted %d times", maxStarts))
			return
		}

		p.machine.printf("undoing the change")
		p.machine.clearStepResult(wire.PhaseUndo)
		p.saveStepAttempt() // an undo that is not counted is better than none
		r = p.machine.runStep(ctx, wire.PhaseUndo, p.scriptTimeout)
	}

	switch {
	case wasInterrupted(r), r.ExitCode != 0 && p.machine.shutdownUnderway(): // a shutdown also takes what the undo needs
		p.machine.clearStepResult(wire.PhaseUndo)
	case r.ExitCode != 0:
		p.undoOrFail(ctx, p.FailureExit, stepError("the undo", r))
	default:
		p.enterRebootOrVerify(wire.PhaseUndoReboot)
	}
}

// wasInterrupted reports whether a step was cut off by neither a person nor its time limit.
func wasInterrupted(r shim.Result) bool {
	return r.CauseCode == wire.OrderShutDown || r.CauseCode == wire.OrderInterrupted
}

// stepError describes a step that has failed.
func stepError(what string, r shim.Result) error {
	switch {
	case r.CauseCode == wire.OrderTimedOut:
		return fmt.Errorf("%s reached its time limit", what)
	case r.CauseCode != "":
		return fmt.Errorf("%s was interrupted (%s)", what, r.CauseCode)
	}
	return fmt.Errorf("%s exited with %d", what, r.ExitCode)
}

// enterRebootOrVerify continues after a successful script or undo. `reboot` is the phase in which it waits for a boot.
func (p *phaseRunner) enterRebootOrVerify(reboot string) {
	if p.phases.Reboot || p.machine.shutdownPending() {
		p.enterPhase(reboot)
	} else {
		p.enterVerification()
	}
}

func (p *phaseRunner) enterVerification() {
	p.LastBootID = p.currentBootID
	p.UnplannedBoots = 0
	if p.isUndoing() {
		p.machine.printf("verifying the undo")
		p.enterPhase(wire.PhaseUndoVerify)
	} else {
		p.machine.printf("verifying the change")
		p.enterPhase(wire.PhaseVerify)
	}
}

// undoOrFail starts the undo, or ends the order.
func (p *phaseRunner) undoOrFail(ctx context.Context, exit int, why error) {
	stopped := ctx.Err() != nil
	if stopped {
		why = errStopped
		exit = wire.ExitCutOff
	}

	p.machine.printf("%v", why)
	if p.Phase == wire.PhaseUndoVerify {
		p.endWithFailure(wire.OrderUndoFailed, "the undo ran but failed verification, so the machine's state is unknown")
		return
	}

	if p.isUndoing() {
		p.endWithFailure(wire.OrderUndoFailed, "the undo failed, so the machine's state is unknown")
		return
	}

	p.FailedPhase = p.Phase
	p.FailureExit = exit
	p.FailureCause = failureCause(why)

	switch {
	case p.phases.Undo != nil:
		p.enterPhase(wire.PhaseUndo)
	case stopped:
		p.endWithFailure(p.machine.stopRequestCauses()[0], "the order has no undo script, so the change remains in place")
	default:
		p.endWithFailure(wire.OrderUnverified, "the order has no undo script, so the change remains in place")
	}
}

// endWithFailure ends an order that has failed.
func (p *phaseRunner) endWithFailure(code, line string) {
	p.machine.printf("%s", line)
	p.result = &shim.Result{ExitCode: p.FailureExit, CauseCode: code, FailedPhase: p.FailedPhase, Warning: p.FailureCause}
}
