package order

import "fleet.example/fleet/core/protocol/wire"

// queueRecallAnswers queues the answers to a plane that was restored from a backup. It starts nothing.
func (r *Runner) queueRecallAnswers(asked []wire.OrderRecall) {
	for _, a := range asked[:min(len(asked), wire.MaxRecalls)] {
		n := JournalKey{r.Gate.MachineID(), a.ID}
		r.mu.Lock()
		_, starts := r.starting[n]
		_, known := r.Journal.Lookup(n)
		r.mu.Unlock()

		switch {
		case !wire.IsOrderID(a.ID), starts: // the plane asks again if the start fails
		case known:
			r.queueStatusResend(n)
		case r.mayHaveForgotten(a):
			r.queueNotStartedReport(a.ID, 0, refusedError(wire.OrderJournalLost))
		default:
			r.queueNotStartedReport(a.ID, 0, refusedError(wire.OrderNotRun))
		}
	}
}

// mayHaveForgotten reports whether the order may have run although the journal does not have it.
func (r *Runner) mayHaveForgotten(a wire.OrderRecall) bool {
	// The machine's clock has dated the loss, and the plane's the order. If they disagree, the loss can be the later one.
	mayBeLater := !r.clocks().withinSkewThreshold() || r.JournalLostAt.Add(wire.MaxOrderClockAhead).After(a.SubmittedAt.Time)
	lostSince := !r.JournalLostAt.IsZero() && mayBeLater
	return lostSince || r.diskResetsOnReboot() || !a.ExpiresAt.After(r.Journal.PrunedExpiryCutoff())
}
