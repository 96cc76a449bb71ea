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
	orders []*PendingOrder
	// hasEarlierSameID holds the machines for which an earlier record already has an order with the same ID. The plane may keep
	// that earlier order, so this record claims such a machine only after the plane accepts the new one.
	hasEarlierSameID map[string]bool
}

// writeLocalRecords writes each job's local record before the orders are sent, assuming that the plane will accept them all.
// correctLocalRecords fixes it afterward.
func (p *Plan) writeLocalRecords(now time.Time) []*pendingRecord {
	plane := p.client.Plane
	earlier := p.client.Store.IndexRecords()
	var records []*pendingRecord
	for i := range p.request.Jobs {
		job := &p.request.Jobs[i]
		r := &pendingRecord{hasEarlierSameID: map[string]bool{}, LocalRecord: &LocalRecord{Files: job.Files,
			BatchID:           p.request.BatchID,
			Submitter:         cmp.Or(p.request.RetriedBatchOwner, plane.Login().Person()),
			SubmittedAt:       now,
			FirstRoundOrderID: job.FirstRoundOrderID,
			OrderID:           orderspec.OrderIDForRound(job.FirstRoundOrderID, p.request.RetryRound),
			Filter:            job.Filter,
			Work:              job.Work}}

		job.SecretInputs.storeDigestsIn(&r.Submission)
		r.orders = slices.DeleteFunc(slices.Clone(p.Pending), func(po *PendingOrder) bool { return po.job != job })
		for _, s := range earlier.OfBatch(r.BatchID) {
			for _, machine := range s.OrderedMachineIDs {
				r.hasEarlierSameID[machine] = r.hasEarlierSameID[machine] || s.OrderID == r.OrderID
			}
		}

		r.splitOrderedAndMissed(func(po *PendingOrder) bool { return po.Err == nil && !r.hasEarlierSameID[po.ID] })
		p.saveOrDeleteLocalRecord(r)
		records = append(records, r)
	}

	return records
}

// correctLocalRecords rewrites the local records to match the orders that the plane accepted, or may have accepted.
func (p *Plan) correctLocalRecords(records []*pendingRecord) {
	for _, r := range records {
		before := r.Submission
		r.splitOrderedAndMissed(func(po *PendingOrder) bool {
			mayHaveArrived := po.responseLost && !r.hasEarlierSameID[po.ID]
			return po.PlaneRecord.ID != "" || mayHaveArrived
		})
		for _, po := range r.orders {
			if po.PlaneRecord.ID != "" {
				r.Submitter = po.PlaneRecord.Submitter // a token may act for another user than the one who logged in
			}
		}
		if r.Submitter != before.Submitter || !slices.Equal(r.OrderedMachineIDs, before.OrderedMachineIDs) {
			p.saveOrDeleteLocalRecord(r)
		}
	}
}

// splitOrderedAndMissed sorts the record's machines into r.OrderedMachineIDs, which have the order, and r.MissedMachines,
// which do not.
func (r *pendingRecord) splitOrderedAndMissed(hasOrder func(*PendingOrder) bool) {
	r.OrderedMachineIDs = nil
	r.MissedMachines = nil
	for _, po := range r.orders {
		if hasOrder(po) {
			r.OrderedMachineIDs = append(r.OrderedMachineIDs, po.ID)
		} else {
			r.MissedMachines = append(r.MissedMachines, wire.MachineSortKey{Name: po.Name, ID: po.ID})
		}
	}
}

// saveOrDeleteLocalRecord writes a record, or removes it if it has no machine. A failure does not stop the submission.
func (p *Plan) saveOrDeleteLocalRecord(r *pendingRecord) {
	write := p.client.Store.saveRecord
	if len(r.OrderedMachineIDs) == 0 {
		write = p.client.Store.deleteRecord
	}
	if err := write(r.LocalRecord); err != nil {
		p.client.Progress.Notef("fleet: cannot save this batch's command, so you cannot view or retry it later: %s", err)
	}
}
