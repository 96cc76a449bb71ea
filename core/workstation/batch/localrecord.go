package batch

import (
	"cmp"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// pendingRecord is a job's local record during submission, while the plane's responses may still change it.
type pendingRecord struct {
	*LocalRecord
	pending []*PendingOrder
	// hasEarlierOrder holds the machines for which an earlier record already has an order with the same ID. The plane may keep
	// that earlier order, so this record claims such a machine only after the plane accepts the new one.
	hasEarlierOrder map[string]bool
}

// writeLocalRecords writes each job's local record before the orders are sent, assuming that the plane will accept them all.
// correctLocalRecords fixes it afterward.
func (p *Plan) writeLocalRecords(now time.Time) []*pendingRecord {
	plane := p.client.Plane
	earlier := p.client.Store.Records()
	var records []*pendingRecord
	for i := range p.request.Jobs {
		job := &p.request.Jobs[i]
		r := &pendingRecord{hasEarlierOrder: map[string]bool{}, LocalRecord: &LocalRecord{Files: job.Files, Submission: Submission{
			Batch:      p.request.Batch,
			Submitter:  cmp.Or(p.request.Submitter, plane.Login().Person()),
			At:         now,
			FirstOrder: job.FirstOrderID,
			Order:      orderspec.OrderID(job.FirstOrderID, p.request.Round),
			Filter:     job.Filter,
			Work:       job.Work,
		}}}

		job.Values.addDigests(&r.Submission)
		r.pending = slices.DeleteFunc(slices.Clone(p.Pending), func(po *PendingOrder) bool { return po.job != job })
		for _, s := range earlier.OfBatch(r.Batch) {
			for _, machine := range s.Machines {
				r.hasEarlierOrder[machine] = r.hasEarlierOrder[machine] || s.Order == r.Order
			}
		}

		r.partitionMachines(func(po *PendingOrder) bool { return po.Err == nil && !r.hasEarlierOrder[po.ID] })
		p.writeRecord(r)
		records = append(records, r)
	}

	return records
}

// correctLocalRecords rewrites the local records to match the orders that the plane accepted, or may have accepted.
func (p *Plan) correctLocalRecords(records []*pendingRecord) {
	for _, r := range records {
		before := r.Submission
		r.partitionMachines(func(po *PendingOrder) bool {
			return po.Order.ID != "" || (po.responseLost && !r.hasEarlierOrder[po.ID])
		})
		for _, po := range r.pending {
			if po.Order.ID != "" {
				r.Submitter = po.Order.Submitter // a token may act for another user than the one who logged in
			}
		}
		if r.Submitter != before.Submitter || !slices.Equal(r.Machines, before.Machines) {
			p.writeRecord(r)
		}
	}
}

// partitionMachines sorts the record's machines into r.Machines, which have the order, and r.Missed, which do not.
func (r *pendingRecord) partitionMachines(hasOrder func(*PendingOrder) bool) {
	r.Machines = nil
	r.Missed = nil
	for _, po := range r.pending {
		if hasOrder(po) {
			r.Machines = append(r.Machines, po.ID)
		} else {
			r.Missed = append(r.Missed, wire.MachineSortKey{Name: po.Name, ID: po.ID})
		}
	}
}

// writeRecord writes a record, or removes it if it has no machine. A failure does not stop the submission.
func (p *Plan) writeRecord(r *pendingRecord) {
	write := p.client.Store.saveRecord
	if len(r.Machines) == 0 {
		write = p.client.Store.deleteRecord
	}
	if err := write(r.LocalRecord); err != nil {
		p.client.Progress.Notef("fleet: cannot save this batch's command, so you cannot view or retry it later: %s", err)
	}
}
