package order

import "context"

// loopIterations counts the iterations of the runner's loop.
type loopIterations struct {
	begun, finished uint64
	stepFinished    chan struct{} // closed and replaced when a step has finished
}

func (r *Runner) countStepBegun() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.iterations.begun++
}

func (r *Runner) countStepFinished() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.iterations.finished++
	close(r.iterations.stepFinished)
	r.iterations.stepFinished = make(chan struct{})
}

// ClaimNow makes the runner ask the plane for orders now, and returns the session of the order `id`. It returns "" if
// that order does not start now, or if the context ends first. If id is "", it does not wait.
func (r *Runner) ClaimNow(ctx context.Context, id string) (session string) {
	r.init()
	r.ordersMayBeWaiting.Store(true)

	r.mu.Lock()
	before := r.iterations.begun // only a later step is certain to see the announcement
	r.mu.Unlock()

	r.wakeUp()
	n := JournalKey{r.Gate.MachineID(), id}
	for id != "" {
		r.mu.Lock()
		_, starts := r.starting[n]
		e, known := r.Journal.Lookup(n)
		steps := r.iterations
		r.mu.Unlock()

		isDecided := known || steps.finished > before
		if isDecided && !starts {
			return e.SessionID
		}

		select {
		case <-steps.stepFinished:
		case <-ctx.Done():
			return ""
		}
	}

	return ""
}

// ReportNow makes the runner poll its sessions and report what has changed. It returns when the runner has done so, or
// when the context ends. It returns false at once if the runner sends nothing before the next check-in.
func (r *Runner) ReportNow(ctx context.Context) (sends bool) {
	r.init()
	r.mu.Lock()
	before := r.iterations.begun
	r.mu.Unlock()

	r.wakeUp()
	for r.checkedInSinceFailure.Load() {
		r.mu.Lock()
		steps := r.iterations
		r.mu.Unlock()
		if steps.finished > before {
			return true
		}
		select {
		case <-steps.stepFinished:
		case <-ctx.Done():
			return true
		}
	}

	return false
}
