package batch

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// Duplicate is an unfinished batch with the same command as a new one.
type Duplicate struct {
	BatchName string
	SameFiles bool // its files are known to have the same content, so following it replaces the new batch
}

// FindPacedDuplicate returns an unfinished batch from this workstation with the same command, machines and pacing as a
// paced request, or nil. The plane paces each batch separately, so the two together would exceed the pace. The request must have
// one job. FindPacedDuplicate ignores errors, because submitting reports those that matter.
func (f *Finder) FindPacedDuplicate(ctx context.Context, r Request) *Duplicate {
	job := &r.Jobs[0]
	if r.Pacing == (wire.Pacing{}) || len(job.Machines) < 2 {
		return nil
	}

	batches, _ := f.Client.BatchesWithID(ctx, "")
	if slices.ContainsFunc(batches, func(b wire.Batch) bool { return b.ID == r.BatchID }) {
		return nil // repeating an ID starts nothing new
	}

	records := f.Store.IndexRecords()
	for _, b := range batches {
		isSame := func(s *LocalRecord) bool {
			return s.Submitter == b.Submitter && job.hasSameCommandAndMachines(&s.Submission)
		}
		if b.EndedAt != nil || b.Pacing != r.Pacing || !slices.ContainsFunc(records.OfBatch(b.ID), isSame) {
			continue
		}
		name := b.Submitter + ":" + b.ID
		found, err := f.Find(ctx, name)
		if err == nil && job.sharesMachineWithOpenOrder(found.Orders) {
			return &Duplicate{BatchName: name,
				SameFiles: slices.ContainsFunc(records.OfBatch(b.ID), func(s *LocalRecord) bool { return job.hasSameFiles(&s.Submission) })}
		}
	}

	return nil
}

// hasSameCommandAndMachines reports whether the job has the command and the machines of an earlier submission.
func (j *Job) hasSameCommandAndMachines(s *Submission) bool {
	selected := map[string]bool{}
	for _, id := range s.OrderedMachineIDs {
		selected[id] = true
	}

	for _, m := range s.MissedMachines {
		selected[m.ID] = true
	}

	for _, m := range j.Machines {
		if !selected[m.ID] {
			return false
		}
	}

	return bytes.Equal(encodeForComparison(j.Work), encodeForComparison(s.Work)) && j.SecretInputs.CheckMatches(s) == nil
}

// hasSameFiles reports whether the job's files are known to be unchanged. No record covers the content of per-machine files.
func (j *Job) hasSameFiles(s *Submission) bool {
	if j.Work.EachName != "" {
		return false
	}
	if j.Files.IsEmpty() {
		return true
	}
	digest, err := FilesDigest(j.Files)
	return err == nil && digest == s.Work.FilesSHA256
}

// encodeForComparison encodes work without the fields that fleet sets or adjusts while submitting it.
func encodeForComparison(w orderspec.Work) []byte {
	w.FilesSHA256 = ""
	w.ValidUntil = time.Time{}
	w.Lifetime = 0
	text, _ := json.Marshal(w) // never fails
	return text
}

// sharesMachineWithOpenOrder reports whether one of the job's machines still has an unfinished order among these. Orders
// for other machines do not count, so that a user can rerun a batch on the machines where it failed.
func (j *Job) sharesMachineWithOpenOrder(orders []wire.OrderRecord) bool {
	selected := map[string]bool{}
	for _, m := range j.Machines {
		selected[m.ID] = true
	}

	return slices.ContainsFunc(orders, func(o wire.OrderRecord) bool { return selected[o.Machine] && j.mayOverlapInTime(o) })
}

// mayOverlapInTime reports whether an earlier order can run at the same time as the job. An order for a machine that is
// away does not count, or a nightly job would warn for as long as one laptop sleeps.
func (j *Job) mayOverlapInTime(o wire.OrderRecord) bool {
	if o.State != wire.OrderWaiting {
		isUnfinished := !wire.IsEndedOrderState(o.State) || o.Awaits != ""
		return !o.Silent && isUnfinished
	}
	isAway := func(reason string) bool {
		return reason == wire.Absent || reason == wire.Never || reason == wire.LifecycleStopped
	}
	return j.Work.Replaces == "" && !slices.ContainsFunc(o.WaitsFor, isAway)
}
