package order

import (
	"context"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// announceTimeout is how long the report of a start can delay an order that the journal will remember.
	announceTimeout = 5 * time.Second
	// confirmTimeout is how long any other order waits for the plane's confirmation.
	confirmTimeout = time.Minute
)

func (r *Runner) diskResetsOnReboot() bool {
	return r.DiskResetsOnReboot != nil && r.DiskResetsOnReboot()
}

// checkDiskSurvivesReboot returns a NotStartedError if the order must continue after a reboot that will erase it.
func (r *Runner) checkDiskSurvivesReboot(o *wire.Order) error {
	if o.Phases != nil && o.Phases.Reboot && r.diskResetsOnReboot() {
		return refusedError(wire.CodeDiskForgets)
	}
	return nil
}

// reportStartInAdvance reports an order as running before its session exists. Unless the journal will remember the order after
// a boot, it returns a NotStartedError if the plane has not confirmed the report.
func (r *Runner) reportStartInAdvance(ctx context.Context, n JournalKey, remembered bool) error {
	limit := confirmTimeout
	if remembered {
		limit = announceTimeout
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if r.sendStartReport(limited, n) || remembered {
		return nil
	}
	return waitingError(wire.OrderWaitsCheckIn)
}

// sendStartReport reports whether the plane has recorded the start. After a failure, the runner's loop repeats the report.
func (r *Runner) sendStartReport(ctx context.Context, n JournalKey) bool {
	if !r.checkedInSinceFailure.Load() {
		return false
	}

	p, err := r.Dial()
	if err != nil {
		return false
	}

	lease, err := p.ReportOrder(ctx, n.OrderID, wire.OrderReport{State: wire.OrderRunning})
	if err != nil || lease.LeaseS <= 0 {
		return false
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	r.leaseRenewAt[n] = time.Now().Add(clampSeconds(lease.LeaseS/3, sessionPollInterval, maxPollDelay))
	return true
}
