package follow

import (
	"context"
	"errors"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
)

// Abandon ends a command that was interrupted before it could follow its orders. It prints the batch's JSON, and
// returns cause.
func (w *Watch) Abandon(targets []batch.Target, cause error) error {
	s := w.begin(targets)
	for _, m := range s.targets {
		if m.hasUnfetchedOutput() { // the batch was submitted before
			m.missing = abandonedOutput(m.Order)
		}
	}
	return s.abandon(cause)
}

func abandonedOutput(o wire.OrderRecord) *wire.MissingOutput {
	return &wire.MissingOutput{
		Code:    fault.CodeCanceled,
		Message: "fleet stopped before it had all of the output",
		Hint:    outputStep(phrase.OrderName(o)).Sentence(),
	}
}

// abandon prints the JSON of a batch that fleet has stopped following, and returns cause. The orders continue, so a
// script needs the batch ID and the results so far (R59). No task may be running.
func (s *watching) abandon(cause error) error {
	if !s.json || s.Report.WriteErr() != nil {
		return cause
	}

	for len(s.finished) > 0 {
		if t := <-s.finished; t.err == nil && !t.pickUp {
			s.finishTask(t)
		}
	}

	name := ""
	for _, m := range s.targets {
		if m.MayBeSubmitted() {
			name = s.Batch
		}

		isUnsent := !m.MayBeSubmitted() && errors.Is(m.Err, context.Canceled) // the report calls it not begun
		if m.reported || isUnsent {
			continue
		}

		if s.wantsOutput(m) {
			m.missing = abandonedOutput(m.Order)
		}
		s.report(m)
	}

	s.Report.FinishEarly(name)
	return cause
}
