package order

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/compat"
	"fleet.example/fleet/planed/machine"
)

// Extra holds the facts about an order that an old planed, from before batches, does not know. Such a planed can share
// the database, and drops unknown fields when it rewrites an Order, so stores keep the Extra as a separate record, in
// this JSON format. They are zero for an order that such a planed accepted.
type Extra struct {
	Machine             string `json:"machine,omitempty"`
	Batch               string `json:"batch,omitempty"` // the ID of the batch
	BatchNumber         uint64 `json:"batch_number,omitempty"`
	RetryRound          int    `json:"round,omitempty"`
	RetriedInLaterRound bool   `json:"retried,omitempty"` // a later round has replaced the order
	CountedAsOpen       bool   `json:"open,omitempty"`    // the order is included in Batch.OpenOrders

	// NeedsBatchAwarePlane means that a planed without batches must not hand out the order.
	NeedsBatchAwarePlane bool      `json:"guarded,omitempty"`
	RunsInTurn           bool      `json:"in_turn,omitempty"`
	Repair               bool      `json:"repair,omitempty"`
	OpensRelay           bool      `json:"meeting,omitempty"` // the order opens a relayed connection; an older planed drops this, and treats it as a repair
	NotBefore            time.Time `json:"not_before,omitzero"`
	Window               Window    `json:"window,omitzero"`
	RetryAt              time.Time `json:"retry_at,omitzero"` // the real Order.RetryAt of an order with NeedsBatchAwarePlane

	Kind                string            `json:"kind,omitempty"`          // from the wire.BatchAbout of the batch
	Release             *wire.ReleaseMark `json:"release,omitempty"`       // likewise
	ReleaseSinceVersion int64             `json:"release_since,omitempty"` // see Release.SinceVersion
	SubmitterRank       SubmitterRank     `json:"rank,omitempty"`          // set only for a release
	MachineHadRelease   bool              `json:"had_release,omitempty"`   // the machine had a version of the release at the submission
	// RepeatsInstalledVersion means that the machine already had this version when the order was submitted, possibly under
	// a former ID.
	RepeatsInstalledVersion bool `json:"repeats,omitempty"`
	// SignedBasis holds the facts that a release order was signed for. It is nil if an older fleet submitted the order, or an
	// older planed rewrote it.
	SignedBasis *wire.OrderBasis `json:"basis,omitempty"`
	// BasisSelector extends SignedBasis: see releasestate.PendingOrder.MatchedSelector.
	BasisSelector string `json:"selector,omitempty"`

	SubmitterTokenDigest string `json:"token,omitempty"` // the digest of the token that submitted the order
	SubmitterLoginKey    string `json:"key,omitempty"`   // the fingerprint of the key whose login submitted the order
	Actor                string `json:"actor,omitempty"` // see wire.OrderRecord.Actor
	// AddedByColleague is the user who added the order, if they added it to another user's batch. Order.Submitter is then the
	// batch's owner.
	AddedByColleague string `json:"colleague,omitempty"`

	// A removed user's name can be given to someone else, who must not inherit the order. So the name from EffectivePerson means
	// whoever had it at SubmitterNamedAt, and Order.MachineOwner means whoever had that name at OwnedAt.
	SubmitterNamedAt time.Time `json:"named_at,omitzero"`
	OwnedAt          time.Time `json:"owned_at,omitzero"`
	// DisownedByTransfer means that the machine was transferred while it had the order. It must not get the order again.
	DisownedByTransfer bool `json:"disowned,omitempty"`

	// AwaitsIdle means that only the machine's sessions kept this order from starting, at the last claim.
	AwaitsIdle bool `json:"awaits_idle,omitempty"`

	MachineHoldsReason string `json:"holds,omitempty"` // see MachineHoldReason
	StopStatus         string `json:"stop,omitempty"`  // see wire.OrderRecord.StopStatus
	Phase              string `json:"phase,omitempty"` // see wire.OrderRecord.Phase
	// RenewedAt stores Order.LeaseRenewedAt if the next renewal is more than Lease away. A store may forget other renewals
	// when the plane restarts, because those machines report again before they count as silent.
	RenewedAt time.Time `json:"renewed_at,omitzero"`

	DownloadProgress wire.OrderDownload `json:"download,omitzero"` // the last one that the machine has reported

	ReturnCondition ReturnCondition    `json:"return,omitzero"`     // set with the result
	ResultProof     wire.ResultProof   `json:"proof,omitzero"`      // likewise
	Warning         string             `json:"warning,omitempty"`   // likewise
	DownloadedTotal wire.OrderDownload `json:"downloaded,omitzero"` // likewise
	FailureCause    string             `json:"cause,omitempty"`     // likewise

	// NeedsDecisionIfVoided means that a user must retry or dismiss the order if it is IsVoidedByRestore. An older planed
	// does not set it, so an upgrade raises no alarm about an earlier restore.
	NeedsDecisionIfVoided bool `json:"needs_decision,omitempty"`
	// FailureResolved means that a user has dismissed the failure, or that a later order has succeeded in its place. An older
	// planed drops it if it rewrites the record, and the failure then needs attention again.
	FailureResolved bool `json:"resolved,omitempty"`
}

// ForStorage returns the order in the form that a store must write. If the order needs batches, it gets a special RetryAt
// that makes a planed without batches skip it, and the real value moves to its Extra.
func (o *Order) ForStorage() Order {
	stored := *o
	stored.Extra.RetryAt = time.Time{}
	if o.Extra.NeedsBatchAwarePlane && !o.Ended() {
		stored.Extra.RetryAt = o.RetryAt
		stored.RetryAt = compat.FarFutureRetryAt
	}
	return stored
}

// AttachExtra completes an order that was read from a store. It reverses ForStorage.
func (o *Order) AttachExtra(extra Extra) {
	o.Extra = extra
	if o.RetryAt.Equal(compat.FarFutureRetryAt) {
		o.RetryAt = extra.RetryAt
	}
}

// AttachExtra completes an entry that was read from a store.
func (e *QueueEntry) AttachExtra(extra Extra) {
	e.Extra = extra
	if e.HiddenFromOldPlane {
		e.RetryAt = extra.RetryAt
	}
}

// IsBatchCountStale reports whether the order's batch is out of date, because a planed without batches ended or reopened the
// order without calling Batch.RecordOrderChange.
func (o *Order) IsBatchCountStale() bool {
	return o.Extra.BatchNumber != 0 && o.Extra.CountedAsOpen == o.Ended()
}

// Later returns the later of two times, in UTC.
func Later(a, b time.Time) time.Time {
	if a.After(b) {
		return a.UTC()
	}
	return b.UTC()
}

// isSamePerson reports whether the caller is the user who had this name at that time.
func isSamePerson(by machine.Requester, name string, at time.Time) bool {
	return by.Person != "" && by.Person == name && !at.Before(by.PersonCreatedAt)
}

// SubmittedBy reports whether this user submitted the order, and not an earlier user with the same name.
func (o *Order) SubmittedBy(by machine.Requester) bool {
	return isSamePerson(by, o.Extra.EffectivePerson(o.Submitter), Later(o.SubmittedAt, o.Extra.SubmitterNamedAt))
}

// EffectivePerson returns the user whose permissions apply to the order: the colleague who added it, or else the given
// Order.Submitter.
func (e Extra) EffectivePerson(submitter string) string { return cmp.Or(e.AddedByColleague, submitter) }

// actorUnlessSubmitter returns the Extra.Actor of an order in the submitter's batch.
func actorUnlessSubmitter(submitter string, by machine.Requester) string {
	if by.AuditActor == "person:"+submitter {
		return ""
	}
	return by.AuditActor
}

// AssignToSubmitter files a new order under the submitter of the batch that it joins, and records who actually submitted it.
func (o *Order) AssignToSubmitter(submitter string, by machine.Requester) {
	o.Submitter = submitter
	o.Extra.Actor = actorUnlessSubmitter(submitter, by)
	if submitter != by.Person {
		o.Extra.AddedByColleague = by.Person
	}
}

// VisibleTo reports whether a user is allowed to see the order, and to cancel it.
func (o *Order) VisibleTo(by machine.Requester) bool {
	if by.ManagesAll() || o.SubmittedBy(by) {
		return true
	}
	if isSamePerson(by, o.Submitter, Later(o.SubmittedAt, o.Extra.SubmitterNamedAt)) {
		return true
	}
	return !by.IsLimited && isSamePerson(by, o.MachineOwner, Later(o.SubmittedAt, o.Extra.OwnedAt))
}

// TrustedSubmitters says which of two users who want the same order ID have a key that the machine trusts: the one whose order has
// the ID, and the one submitting a new order.
type TrustedSubmitters struct{ IDHolderTrusted, NewcomerTrusted bool }

// MustYieldID reports whether the order must give up its ID to another user's new order. Any user can submit an order for
// any machine, even one that will refuse it. Without this rule, they could take the IDs that the machine's real signers
// need.
func (o *Order) MustYieldID(by machine.Requester, trusted TrustedSubmitters, now time.Time) bool {
	if o.SubmittedBy(by) || !o.StartedAt.IsZero() {
		return false
	}

	switch o.StateAt(now) {
	case wire.OrderRefused:
		return true
	case wire.OrderCancelled, wire.OrderExpired:
		return o.TotalClaims == 0 || !trusted.IDHolderTrusted // the machine may have started a signer's order that it has claimed
	case wire.OrderWaiting:
		mayTakeOver := trusted.NewcomerTrusted || o.VisibleTo(by)
		return mayTakeOver && !trusted.IDHolderTrusted
	}

	return false
}

// displacedIDSeparator separates an ID from the suffix that RenameToFreeID adds. No valid ID contains it.
const displacedIDSeparator = "~"

// RenameToFreeID changes the ID under which an ended order is stored, so that another order can have it.
func (o *Order) RenameToFreeID() { o.ID += displacedIDSeparator + strconv.FormatUint(o.SeqNumber, 10) }

// OriginalID returns the ID with which the order was submitted.
func (o *Order) OriginalID() string {
	id, _, _ := strings.Cut(o.ID, displacedIDSeparator)
	return id
}
