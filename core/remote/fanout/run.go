package fanout

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
)

// run is the work of one command on several machines. Its pacer starts the work, and its report prints the results.
type run struct {
	sel         *Selection
	report      *Report
	machineFunc MachineFunc
	pacer       pacer
	// returnsUnreached keeps the machines that SSH does not reach out of the report.
	returnsUnreached bool

	mu            sync.Mutex
	runningLabels map[int]string // the labels of the machines that are being worked on
	unreached     []int
}

func (s *Selection) newRun(report *Report, do MachineFunc) *run {
	s.resolveShares(len(report.rows))
	return &run{sel: s, report: report, machineFunc: do, runningLabels: map[int]string{}, pacer: pacer{Pace: s.Pace, verdicts: make(chan verdict, len(report.rows))}}
}

// run works on the machines with these indexes, and returns when all work has ended.
func (r *run) run(ctx context.Context, order []int) {
	workCtx, cancel := context.WithCancel(ctx)
	defer cancel()

	if !r.sel.Spec.IgnoresClosedOutput {
		r.report.onWriteError = cancel
	}
	if r.sel.Spec.StartsAllAtOnce {
		r.pacer.onStop = cancel
	}

	finished := make(chan struct{})
	var reminder sync.WaitGroup
	if r.sel.Spec.OutputEnds {
		reminder.Go(func() { r.reportStillRunning(ctx, finished) })
	}

	for _, i := range order {
		switch {
		case r.returnsUnreached && r.report.rows[i].machine.Link == nil:
			r.addUnreached(i)
		case r.pacer.awaitSlot() && ctx.Err() == nil && workCtx.Err() == nil:
			r.pacer.start(func() verdict { return r.runMachine(ctx, workCtx, i) })
		default:
			r.reportNotBegun(i)
		}
	}

	r.pacer.wait()
	close(finished)
	reminder.Wait()
	if r.pacer.hasStopped() {
		for _, i := range r.unreached {
			r.reportNotBegun(i)
		}
		r.unreached = nil
	}

	r.report.SetCount("")
}

// runMachine does the command on machine i. workCtx also ends when the command stops by itself.
func (r *run) runMachine(ctx, workCtx context.Context, i int) verdict {
	one, flush := r.report.MachineCall(i)
	if one.SkipErr != nil {
		r.report.Add(i, r.sel.resultOf(Outcome{}, one.SkipErr))
		return failed
	}

	if !one.WantsJSON() {
		one.Cause = new(ExitCause)
	}

	r.setRunning(i, r.report.Label(one.Machine))
	defer r.setRunning(i, "")

	what, err := r.machineFunc(workCtx, one)
	err = cmp.Or(err, flush()) // the output comes before the result
	switch {
	case err != nil && ctx.Err() == nil && workCtx.Err() != nil:
		r.report.Add(i, r.sel.resultOf(what, r.errNotBegun()))
		return uncounted
	case err != nil && r.returnsUnreached && fault.Of(err).Exit == fault.Unreachable:
		r.addUnreached(i)
		return uncounted
	}

	result := r.sel.resultOf(what, err)
	if one.Cause != nil {
		result.Cause = *one.Cause
	}

	r.report.Add(i, result)
	switch doc := toWireResult(one.Machine, result); {
	case doc.OK:
		if r.sel.OnSuccess != nil {
			r.sel.OnSuccess(r.report.NoteCall().Call, Success{one.Machine, what})
		}
		return succeeded
	case doc.Status == wire.StatusNotBegun:
		return uncounted
	case r.sel.Spec.IsNotAttempted != nil && r.sel.Spec.IsNotAttempted(err):
		return uncounted
	}

	return failed
}

func (r *run) addUnreached(i int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unreached = append(r.unreached, i)
}

func (r *run) reportNotBegun(i int) { r.report.Add(i, r.sel.resultOf(Outcome{}, r.errNotBegun())) }

// errNotBegun means that the command did not start on a machine, or was cancelled there.
func (r *run) errNotBegun() error {
	why := "interrupted"
	if failures := r.report.Counts().Failed; failures > 0 && (r.sel.Canary > 0 || (r.sel.MaxFailed > 0 && failures >= r.sel.MaxFailed)) {
		why = fmt.Sprintf("%d machines failed", failures)
	}
	return fault.New(fault.NotYet, wire.StatusNotBegun, "not begun: %s", why)
}

// maxNamesInCount is how many running machines the live count names at most.
const maxNamesInCount = 64

// setRunning records that machine i runs under this label, or with "" that it has ended. It updates the live count.
func (r *run) setRunning(i int, label string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.runningLabels[i] = label
	if label == "" {
		delete(r.runningLabels, i)
	}
	if !r.report.showsCount || !r.report.Prefixed() { // the work on one named machine can ask for a password on /dev/tty
		return
	}

	sum := r.report.Counts()
	text := fmt.Sprintf("%d of %d", sum.OK+sum.Failed+sum.NotBegun, len(r.report.rows))
	if n := len(r.runningLabels); n > 0 && n <= maxNamesInCount {
		text += ", waiting for " + strings.Join(nameset.Fold(slices.Collect(maps.Values(r.runningLabels))), ",")
	}
	r.report.SetCount(text)
}

// interruptGrace is how long the machines have to end after an interrupt, before fleet names them.
const interruptGrace = 2 * time.Second

// reportStillRunning names the machines that still run shortly after an interrupt. A caller such as timeout(1) sends SIGKILL
// next, and then no summary appears.
func (r *run) reportStillRunning(ctx context.Context, finished <-chan struct{}) {
	select {
	case <-finished:
		return
	case <-ctx.Done():
	}

	select {
	case <-finished:
		return
	case <-time.After(interruptGrace):
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if len(r.runningLabels) > 0 {
		r.report.NoteCall().Notef("fleet: interrupted, and still waiting for %s", NamesWithCount(slices.Collect(maps.Values(r.runningLabels))))
	}
}
