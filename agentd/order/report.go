package order

import (
	"context"
	"maps"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// answer is the report about an order that did not start.
type answer struct {
	id     string
	report wire.OrderReport
}

// `own` filters the result of r.orders() to the current machine ID. If the machine was deleted and admitted
// again, the journal also has orders for its former ID, which the plane no longer knows.
func (r *Runner) own() map[Name]Entry {
	all, machine := r.orders(), r.Gate.Machine()
	maps.DeleteFunc(all, func(n Name, _ Entry) bool { return n.Machine != machine })
	return all
}

func (r *Runner) mustRenew(n Name) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !time.Now().Before(r.renewAt[n])
}

// report sends the pending order status reports to the plane.
func (r *Runner) report(ctx context.Context, p Plane) error {
	r.mu.Lock()
	answers := r.answers
	r.answers = nil // if a report is lost, the plane hands the order out again
	r.mu.Unlock()
	for _, a := range answers {
		if _, err := p.ReportOrder(ctx, a.id, a.report); err != nil && !rejected(err) {
			return err
		}
	}
	for n, e := range r.own() {
		var err error
		if e.State == wire.OrderRunning {
			err = r.reportRunning(ctx, p, n)
		} else if _, err = p.ReportOrder(ctx, n.ID, wire.OrderReport{State: e.State, Exit: e.Exit, Code: e.Code}); err == nil || rejected(err) {
			r.Journal.Confirm(n, true) // if the write fails and agentd restarts, agentd reports the result again
			err = nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// reportRunning reports the start of an order, or renews its claim.
func (r *Runner) reportRunning(ctx context.Context, p Plane, n Name) error {
	if !r.mustRenew(n) {
		return nil
	}
	r.mu.Lock()
	_, told := r.renewAt[n]
	report := wire.OrderReport{State: wire.OrderRunning}
	if r.survivors[n] {
		report.Code = wire.OrderSurvivors
	}
	r.mu.Unlock()
	var lease *wire.OrderLease
	var err error
	if told {
		lease, err = p.RenewOrder(ctx, n.ID)
	} else {
		lease, err = p.ReportOrder(ctx, n.ID, report)
	}
	after := maxAskAfter // time until the next renewal if the plane does not know the order or considers it finished
	if err == nil && lease.LeaseS > 0 {
		after = within(lease.LeaseS/3, lookEvery, maxAskAfter)
	} else if err != nil && !rejected(err) {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.renewAt[n] = time.Now().Add(after)
	return nil
}
