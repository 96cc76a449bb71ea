package order

import (
	"context"
	"maps"
	"time"

	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
)

// maxRenewAfter limits wire.OrderLease.RenewS.
const maxRenewAfter = 6 * time.Hour

// pendingReport is the report about an order that did not start.
type pendingReport struct {
	id     string
	report wire.OrderReport
}

// ownOrders filters the result of r.orders() to the current machine ID. If the machine was deleted and admitted
// again, the journal also has orders for its former ID, which the plane no longer knows.
func (r *Runner) ownOrders() map[Name]Entry {
	all, machine := r.openOrders(), r.Gate.MachineID()
	maps.DeleteFunc(all, func(n Name, _ Entry) bool { return n.Machine != machine })
	return all
}

func (r *Runner) mustRenew(n Name) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !time.Now().Before(r.renewAt[n])
}

// sendReports sends the pending order status reports to the plane.
func (r *Runner) sendReports(ctx context.Context, p Plane) error {
	r.mu.Lock()
	answers := r.pendingReports
	r.pendingReports = nil // if a report is lost, the plane hands the order out again
	r.mu.Unlock()

	for _, a := range answers {
		if _, err := p.ReportOrder(ctx, a.id, a.report); err != nil && !isRejected(err) {
			return err
		}
	}

	for n, e := range r.ownOrders() {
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
func (r *Runner) reportResult(ctx context.Context, p Plane, n Name, e Entry) error {
	report := wire.OrderReport{State: e.State, Exit: e.Exit, Code: e.Code, Phase: e.Phase, Proof: r.signResult(n, e)}
	report.ShutdownPending = e.State != wire.OrderRefused && r.ShutdownPending != nil && r.ShutdownPending()
	lease, err := p.ReportOrder(ctx, n.ID, report)
	if err != nil && !isRejected(err) {
		return err
	}
	r.Journal.SetConfirmed(n, true) // if the write fails and agentd restarts, agentd reports the result again
	if err == nil && lease.CheckInS > 0 && r.CheckIn != nil {
		r.checkInAfter(clampSeconds(lease.CheckInS, 0, minPollDelay))
	}
	return nil
}

// signResult signs the result of an order that is done (R48). An order that an older agent has started has no ticket.
func (r *Runner) signResult(n Name, e Entry) wire.ResultProof {
	if e.Exit == nil || e.Ticket.Digest == "" || r.SigningKey == nil {
		return wire.ResultProof{}
	}
	key := r.SigningKey()
	if key == nil {
		return wire.ResultProof{}
	}
	proof, err := orderformat.Result{Machine: n.Machine, Order: n.ID, Exit: *e.Exit}.Prove(key, e.Ticket)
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
	r.checkInTimer = time.AfterFunc(d, r.CheckIn)
}

// reportRunning reports the start of an order, or renews its claim.
func (r *Runner) reportRunning(ctx context.Context, p Plane, n Name) error {
	if !r.mustRenew(n) {
		return nil
	}

	r.mu.Lock()
	_, alreadySent := r.renewAt[n]
	report := wire.OrderReport{State: wire.OrderRunning, Phase: r.progress[n].phase, Download: r.progress[n].reportedDownload()}
	if r.progress[n].hasSurvivors {
		report.Code = wire.OrderSurvivors
	}
	r.mu.Unlock()

	var lease *wire.OrderLease
	var err error
	if alreadySent {
		lease, err = p.RenewOrder(ctx, n.ID)
	} else {
		lease, err = p.ReportOrder(ctx, n.ID, report)
	}

	after := maxPollDelay // time until the next renewal if the plane does not know the order or considers it finished
	if err == nil && lease.RenewS > 0 {
		after = clampSeconds(lease.RenewS, sessionPollInterval, maxRenewAfter)
	} else if err == nil && lease.LeaseS > 0 {
		after = clampSeconds(lease.LeaseS/3, sessionPollInterval, maxPollDelay)
	} else if err != nil && !isRejected(err) {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	r.renewAt[n] = time.Now().Add(after)
	return nil
}
