package release

import (
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// results has verified results, at most one for each machine.
type results []signedResult

// maxResults limits the results in one verdict.
const maxResults = 4000

// add counts each machine once. It skips failures that the plane or the depot can cause, because they say nothing about the
// version.
func (all *results) add(result signedResult) {
	if result.Exit == wire.ExitPlaneUnreached || result.Exit == wire.ExitNotRun {
		return
	}
	if !slices.ContainsFunc(*all, func(other signedResult) bool { return other.Machine == result.Machine }) {
		*all = append(*all, result)
	}
}

func (all results) successes() (n int) {
	for _, result := range all {
		if result.Exit == 0 {
			n++
		}
	}
	return n
}

func (all results) failures() int { return len(all) - all.successes() }

// evidence is what the plane and a job have shown about a version. The last four fields are zero unless its orders were read.
type evidence struct {
	claimed results     // from Revision.claim
	batch   *wire.Batch // nil if the plane does not have it
	orders  int         // how many orders could prove the version: see provingOrders
	signed  results     // of those orders
	success bool        // the plane says that one of those orders has succeeded
	failure bool        // the plane says that a machine has failed; the counts of a batch also include expired orders
}

// hasBatch reports whether machines must prove a revision by running its orders.
func (v *Revision) hasBatch() bool { return !v.removes() && !v.NewEntries && !v.NoOrders }

func (v *Revision) proofsNeeded() int { return max(v.Canary, 1) }

// maxFailed returns the version's --max-failed, or 0. Older programs store that value only in the body.
func (v *Revision) maxFailed() int {
	if v.body != nil {
		return v.body.Pacing.MaxFailed
	}
	return v.MaxFailed
}

// provingOrders returns the IDs of the orders whose results count in this round of a version's batch. A retry normally
// starts the proof again. The first round still counts if nothing could have ended it.
func (v *Revision) provingOrders(round int) []string {
	ids := []string{orderspec.OrderID(v.batchID(), round)}
	canFail := v.Canary > 0 || v.maxFailed() > 0
	if !canFail && !v.verdict.saysEnded() {
		ids = append(ids, v.batchID())
	}
	return ids
}

// signedVerdict is a stored verdict with the fingerprint of its signer. Its methods accept nil, which means no verdict.
type signedVerdict signedDoc[verdictDoc]

func (s *signedVerdict) says(state string) bool { return s != nil && s.doc.State == state }

func (s *signedVerdict) saysEnded() bool { return s.says(Failed) || s.says(Cancelled) }

// covers reports whether the verdict is about this round of the batch, or a later round. A retry outdates a verdict.
func (s *signedVerdict) covers(round int) bool { return s != nil && s.doc.Round >= round }

func (s *signedVerdict) signedAt() time.Time {
	if s == nil {
		return time.Time{}
	}
	return s.doc.At
}
