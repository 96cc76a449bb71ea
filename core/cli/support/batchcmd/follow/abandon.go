package follow

import (
	"context"
	"errors"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
)

// ReportAbandoned ends a command that was interrupted before it could follow its orders. It prints the batch's JSON, and
// returns cause.
func (w *Watch) ReportAbandoned(targets []batch.Target, cause error) error {
	s := w.newRun(targets)
	for _, m := range s.targets {
		if m.hasUnfetchedOutput() { // the batch was submitted before
			m.missingOutput = interruptedOutputReason(m.Order)
		}
	}
	return s.reportAbandoned(cause)
}

func interruptedOutputReason(o wire.OrderRecord) *wire.MissingOutput {
	return &wire.MissingOutput{
		Code:    fault.CodeCanceled,
		Message: "fleet stopped before it had all of the output",
		Hint:    outputHint(phrase.QualifiedOrderID(o)).Sentence(),
	}
}

// reportAbandoned prints the JSON of a batch that fleet has stopped following, and returns cause. The orders continue, so a
// script needs the batch ID and the results so far (R59). No task may be running.
func (r *watchRun) reportAbandoned(cause error) error {
	if !r.json || r.Report.StdoutErr() != nil {
		return cause
	}

	name := ""
	if slices.ContainsFunc(r.targets, func(m *watchedOrder) bool { return m.MayBeSubmitted() }) {
		name = r.BatchName
		r.Report.NameBatchAtForcedExit(name)
	}

	for len(r.taskResults) > 0 {
		if t := <-r.taskResults; t.err == nil && !t.isPickUp {
			r.applyTaskResult(t)
		}
	}

	for _, m := range r.targets {
		isUnsent := !m.MayBeSubmitted() && errors.Is(m.Err, context.Canceled) // the report calls it not begun
		if m.resultReported || isUnsent {
			continue
		}

		if r.wantsOutput(m) {
			m.missingOutput = interruptedOutputReason(m.Order)
		}
		r.reportResult(m)
	}

	r.Report.PrintPartialJSON(name)
	return cause
}
