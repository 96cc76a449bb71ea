package history

import (
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// Results is a list of results whose signatures are verified, with at most one for each machine.
type Results []SignedResult

// MaxResults limits the results in one verdict.
const MaxResults = 4000

// AddIfRelevant adds a result, unless its machine already has one. It ignores the exit codes that an outage of the plane or the
// depot can cause, because those say nothing about the version.
func (all *Results) AddIfRelevant(result SignedResult) {
	if result.ExitCode == wire.ExitPlaneUnreached || result.ExitCode == wire.ExitNotRun {
		return
	}
	if !slices.ContainsFunc(*all, func(other SignedResult) bool { return other.Machine == result.Machine }) {
		*all = append(*all, result)
	}
}

// Successes counts the results with the exit code 0.
func (all Results) Successes() (n int) {
	for _, result := range all {
		if result.ExitCode == 0 {
			n++
		}
	}
	return n
}

// Failures counts the results with any other exit code.
func (all Results) Failures() int { return len(all) - all.Successes() }

// Evidence is what fleet has learned about a version from the plane and from the publishing job's verdict. The last
// four fields are set only if fleet had to read the batch's orders.
type Evidence struct {
	JobVerdictResults      Results     // the verified results in Revision.JobVerdict
	Batch                  *wire.Batch // nil if the plane does not have it
	ProvingOrderCount      int         // how many orders could prove the version: see ProvingOrderIDs
	SignedResults          Results     // the verified results of those orders
	PlaneReportsAnySuccess bool        // the plane says that one of those orders has succeeded
	PlaneReportsAnyFailure bool        // the plane says that a machine has failed; the counts of a batch also include expired orders
}

// NeedsProvingBatch reports whether the revision is published with a batch whose results decide if it is good. That is not so
// for a removal, for new per-machine files, or for a promotion that needed no orders.
func (r *Revision) NeedsProvingBatch() bool {
	return !r.IsRemoval() && !r.OnlyNewEntries && !r.PromotedWithNoOrders
}

// SuccessesNeeded returns how many successes make the version good.
func (r *Revision) SuccessesNeeded() int { return max(r.CanaryCount, 1) }

// FailureLimit returns the version's --max-failed, or 0. Older programs store that value only in the body.
func (r *Revision) FailureLimit() int {
	if r.OpenedBody != nil {
		return r.OpenedBody.Pacing.MaxFailed
	}
	return r.MaxFailed
}

// ProvingOrderIDs returns the IDs of the orders whose results decide the version's state in this round of its batch.
// Normally those are only the round's own orders: a retry is a new attempt, so earlier results must not count. The
// first round's orders count too if the version has neither canaries nor --max-failed, and no member marked it as
// failed or cancelled. A retry then only continues the rollout.
func (r *Revision) ProvingOrderIDs(round int) []string {
	ids := []string{orderspec.OrderIDForRound(r.BatchID(), round)}
	canFail := r.CanaryCount > 0 || r.FailureLimit() > 0
	if !canFail && !r.MemberVerdict.isFailedOrCancelled() {
		ids = append(ids, r.BatchID())
	}
	return ids
}

// SignedVerdict is a stored verdict with the fingerprint of its signer. Its methods accept nil, which means no verdict.
type SignedVerdict SignedDoc[VerdictDoc]

func (s *SignedVerdict) hasState(state string) bool { return s != nil && s.Doc.State == state }

func (s *SignedVerdict) isFailedOrCancelled() bool {
	return s.hasState(Failed) || s.hasState(Cancelled)
}

// coversRound reports whether the verdict was signed for this round of the batch or a later one. If not, the batch has been
// retried since, and the verdict is out of date.
func (s *SignedVerdict) coversRound(round int) bool { return s != nil && s.Doc.BatchRound >= round }

func (s *SignedVerdict) signedAt() time.Time {
	if s == nil {
		return time.Time{}
	}
	return s.Doc.SignedAt
}
