package order

import (
	"context"
	"maps"
	"time"

	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
)

// maxRenewAfter limits wire.OrderLease.RenewAfterS.
const maxRenewAfter = 6 * time.Hour

// notStartedReport is the report about an order that did not start.
type notStartedReport struct {
	orderID string
	report  wire.OrderReport
}

// openOrdersOfCurrentID filters the result of r.openOrders() to the current machine ID. If the machine was deleted and admitted
// again, the journal also has orders for its former ID, which the plane no longer knows.
func (r *Runner) openOrdersOfCurrentID() map[JournalKey]JournalEntry {
	all, machine := r.openOrders(), r.Gate.MachineID()
	maps.DeleteFunc(all, func(n JournalKey, _ JournalEntry) bool { return n.MachineID != machine })
	return all
}

func (r *Runner) isLeaseRenewalDue(n JournalKey) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !time.Now().Before(r.leaseRenewAt[n])
}

// sendReports sends the pending order status reports to the plane.
func (r *Runner) sendReports(ctx context.Context, p PlaneClient) error {
	r.mu.Lock()
	answers := r.notStartedReports
	r.notStartedReports = nil // if a report is lost, the plane hands the order out again
	r.mu.Unlock()

	for _, a := range answers {
		if _, err := p.ReportOrder(ctx, a.orderID, a.report); err != nil && !isPermanentRejection(err) {
			return err
		}
	}

	for n, e := range r.openOrdersOfCurrentID() {
		var err error
		if e.State == wire.OrderRunning {
			err = r.reportRunning(ctx, p, n)
		} else {
			err = r.reportResult(ctx, p, n, e)
		}
		if err != nil {
			return err
		}
	}

	return nil
}

// reportResult reports how an order has ended. It asks about a shutdown only now, because a result that is reported
// after the reboot must not make the plane wait for another one.
func (r *Runner) reportResult(ctx context.Context, p PlaneClient, n JournalKey, e JournalEntry) error {
	report := wire.OrderReport{State: e.State, ExitCode: e.Exit, Code: e.Code, Phase: e.FailedPhase, ResultProof: r.signResult(n, e)}
	report.ShutdownPending = e.State != wire.OrderRefused && r.ShutdownPending != nil && r.ShutdownPending()
	lease, err := p.ReportOrder(ctx, n.OrderID, report)
	if err != nil && !isPermanentRejection(err) {
		return err
	}
	r.Journal.SetResultConfirmed(n, true) // if the write fails and agentd restarts, agentd reports the result again
	if err == nil && lease.CheckInAfterS > 0 && r.RequestCheckIn != nil {
		r.checkInAfter(clampSeconds(lease.CheckInAfterS, 0, minPollDelay))
	}
	return nil
}

// signResult signs the result of an order that is done (R48). An order that an older agent has started has no ticket.
func (r *Runner) signResult(n JournalKey, e JournalEntry) wire.ResultProof {
	if e.Exit == nil || e.Ticket.ContentDigest == "" || r.SigningKey == nil {
		return wire.ResultProof{}
	}
	key := r.SigningKey()
	if key == nil {
		return wire.ResultProof{}
	}
	proof, err := orderformat.Result{MachineID: n.MachineID, OrderID: n.OrderID, ExitStatus: *e.Exit}.SignProof(key, e.Ticket)
	r.warnOnChange("cannot sign the result of an order", err)
	return proof
}

// checkInAfter schedules a check-in in place of the one that it has scheduled before.
func (r *Runner) checkInAfter(d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.checkInTimer != nil {
		r.checkInTimer.Stop()
	}
	r.checkInTimer = time.AfterFunc(d, r.RequestCheckIn)
}

// reportRunning reports the start of an order, or renews its claim.
func (r *Runner) reportRunning(ctx context.Context, p PlaneClient, n JournalKey) error {
	if !r.isLeaseRenewalDue(n) {
		return nil
	}

	r.mu.Lock()
	_, alreadySent := r.leaseRenewAt[n]
	report := wire.OrderReport{State: wire.OrderRunning, Phase: r.progress[n].phase, DownloadProgress: r.progress[n].reportedDownload()}
	if r.progress[n].hasUnkillableProcesses {
		report.Code = wire.OrderSurvivors
	}
	r.mu.Unlock()

	var lease *wire.OrderLease
	var err error
	if alreadySent {
		lease, err = p.RenewOrder(ctx, n.OrderID)
	} else {
		lease, err = p.ReportOrder(ctx, n.OrderID, report)
	}

	after := maxPollDelay // time until the next renewal if the plane does not know the order or considers it finished
	if err == nil && lease.RenewAfterS > 0 {
		after = clampSeconds(lease.RenewAfterS, sessionPollInterval, maxRenewAfter)
	} else if err == nil && lease.LeaseS > 0 {
		after = clampSeconds(lease.LeaseS/3, sessionPollInterval, maxPollDelay)
	} else if err != nil && !isPermanentRejection(err) {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	r.leaseRenewAt[n] = time.Now().Add(after)
	return nil
}
