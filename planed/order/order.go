package order

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
)

const (
	// Lease is the longest time allowed between a machine's reports on a claimed order. After that, the
	// plane shows the machine as silent.
	Lease = 5 * time.Minute
	// Retention is how long the plane keeps the record of an order that has ended.
	Retention = 30 * 24 * time.Hour
	// retryDelay is how long the plane holds back an order after the machine has returned it. Meanwhile,
	// the machine gets other orders.
	retryDelay = 30 * time.Second
	// IdlePollInterval is how often a machine polls for orders when the plane has not announced any.
	IdlePollInterval = 15 * time.Minute
)

// Errors returned when an order is submitted or cancelled.
var (
	ErrIDTaken = errors.New("the machine already has a different order with this ID")
	ErrStarted = errors.New("the machine has already claimed the order")
	ErrEnded   = errors.New("the order has already ended")
)

// Order is what the plane knows about an order. Stores keep it in this JSON format. The encrypted
// text is stored separately.
type Order struct {
	SeqNumber         uint64 `json:"-"` // sequence number, assigned by the store
	Machine           string `json:"machine"`
	ID                string `json:"id"`
	Submitter         string `json:"submitter"` // a user's name
	MachineOwner      string `json:"owner"`     // the machine's owner at submission; updated by a transfer with KeepOrdersOnTransfer
	ContentDigest     string `json:"content"`   // for these three digests, see wire.OrderSubmission
	ReplacesKeyDigest string `json:"replaces,omitempty"`
	WorkspaceDigest   string `json:"lane,omitempty"`
	RunsAlone         bool   `json:"alone,omitempty"`
	SealedSize        int64  `json:"size"` // size of the encrypted text, in bytes

	State          string `json:"state"`
	RequeueBlocker string `json:"blocker,omitempty"` // the blocker that made the machine return the order to the queue
	Code           string `json:"code,omitempty"`    // why the order ended without a result
	Exit           *int   `json:"exit,omitempty"`
	TotalClaims    int64  `json:"claims,omitempty"` // how many times the order was handed out
	// LacksFetchedFiles means that the order has the warning wire.OrderFetchFailed. It lets a search skip all other successes
	// without reading their Extra.
	LacksFetchedFiles bool `json:"lacks_files,omitempty"`

	SubmittedAt time.Time `json:"submitted_at"`
	ExpiresAt   time.Time `json:"expires_at"`
	ClaimedAt   time.Time `json:"claimed_at,omitzero"`
	StartedAt   time.Time `json:"started_at,omitzero"`
	EndedAt     time.Time `json:"ended_at,omitzero"`
	RetryAt     time.Time `json:"retry_at,omitzero"` // the machine does not get the order again before this time

	LeaseRenewedAt time.Time `json:"-"` // when the machine last reported that it has the order, plus SilenceGrace
	FoundSilent    bool      `json:"-"` // the batch has found the machine silent, and it has not reported since
	AwaitedEvent   string    `json:"-"` // see ReturnCondition.AwaitedEvent; set by the store
	RetryPending   bool      `json:"-"` // a retry is on its way; set by the store for an unresolved failure
	Extra          Extra     `json:"-"` // stored separately
	WaitReasons    []string  `json:"-"` // why the queue or the batch holds the order back; set by SetWaitReasons
}

// New returns a new order. The store must set its number.
func New(s *wire.OrderSubmission, by machine.Requester, owner string, now time.Time) *Order {
	extra := Extra{Machine: s.MachineID, RunsInTurn: s.InTurn, Repair: s.Repair, OpensRelay: s.IsRelay,
		NotBefore: s.NotBefore.UTC(), SubmitterNamedAt: Later(now, by.PersonCreatedAt)}
	extra.Window.Daily = s.Window
	extra.SignedBasis = s.ReleaseBasis
	extra.NeedsBatchAwarePlane = NeedsBatchAwarePlane(s)

	return &Order{
		Extra:             extra,
		Machine:           s.MachineID,
		ID:                s.ID,
		Submitter:         by.Person,
		MachineOwner:      owner,
		ContentDigest:     s.ContentDigest,
		ReplacesKeyDigest: s.ReplacesDigest,
		WorkspaceDigest:   s.WorkspaceDigest,
		RunsAlone:         s.Alone,
		SealedSize:        int64(len(s.SealedOrder)),
		State:             wire.OrderWaiting,
		SubmittedAt:       now.UTC(),
		ExpiresAt:         s.ExpiresAt.UTC(),
	}
}

// NeedsBatchAwarePlane reports whether a submission has a scheduling option that only the API for batches accepts.
func NeedsBatchAwarePlane(s *wire.OrderSubmission) bool {
	return s.InTurn || s.Repair || !s.NotBefore.IsZero() || !s.Window.IsZero()
}

// SubmittedEvent returns the audit event for a new order.
func (o *Order) SubmittedEvent(by machine.Requester) audit.Event {
	e := o.event(o.SubmittedAt, by.AuditActor, "order.submit", "")
	if o.Extra.Kind == wire.KindSigners && !by.IsLimited && strings.HasPrefix(by.AuditActor, "person:") { // a store on a full disk still takes these
		e.Detail["kind"] = wire.KindSigners
	}
	return e
}

func (o *Order) event(now time.Time, actor, action, code string) audit.Event {
	detail := map[string]string{"order": o.ID, "submitter": o.Submitter}
	if action == "order.end" {
		detail["state"] = o.State
	}
	if o.Extra.Batch != "" && o.Extra.Batch != o.ID {
		detail["batch"] = o.Extra.Batch
	}
	if o.Extra.Actor != "" && o.Extra.Actor != actor {
		detail["submitted_by"] = o.Extra.Actor
	}

	if o.Extra.OpensRelay {
		detail["kind"] = wire.RelaySubcommand
	}
	if code != "" {
		detail["code"] = code
	}

	return audit.Event{At: now, Actor: actor, Action: action, Subject: "machine:" + o.Machine, Detail: detail}
}

// Ended reports whether the order has ended.
func (o *Order) Ended() bool { return wire.IsEndedOrderState(o.State) }

// IsClaimedOrRunning reports whether the machine has the order.
func (o *Order) IsClaimedOrRunning() bool {
	return o.State == wire.OrderClaimed || o.State == wire.OrderRunning
}

// Succeeded reports whether the command has run to its end with exit code 0.
func (o *Order) Succeeded() bool { return o.State == wire.OrderDone && o.Exit != nil && *o.Exit == 0 }

// EndedOrExpiredAt returns when the order ended or expired, or the zero time if it has done neither.
func (o *Order) EndedOrExpiredAt(now time.Time) time.Time {
	if o.StateAt(now) == wire.OrderExpired {
		return o.ExpiresAt
	}
	return o.EndedAt
}

// StateAt returns the order's effective state at the given time. It can differ from o.State, because the store
// does not mark orders as expired immediately.
func (o *Order) StateAt(now time.Time) string {
	if o.State == wire.OrderWaiting && !now.Before(o.ExpiresAt) {
		return wire.OrderExpired
	}
	return o.State
}

// Failed reports whether the order ended without success, and was not cancelled. An order that opens a relayed
// connection never counts as failed, because its user already sees how it ends.
func (o *Order) Failed(now time.Time) bool {
	state := o.StateAt(now)
	finished := wire.IsEndedOrderState(state) && state != wire.OrderCancelled
	exitedZero := o.Exit != nil && *o.Exit == 0
	return finished && !exitedZero && !o.Extra.OpensRelay
}

// IsSilent reports whether the machine has the order, but has not reported about it within Lease, or
// has not returned within ReturnTimeout after the order's end.
// "opened" is when the plane started. Silence before then is ignored, because the plane could not
// receive reports. However, an order that was found silent before then stays silent (see Order.FoundSilent).
func (o *Order) IsSilent(now, opened time.Time) bool {
	if o.AwaitedEvent != "" {
		return o.FoundSilent || isReturnOverdue(o.EndedAt, now, opened)
	}
	last := o.ClaimedAt
	for _, t := range []time.Time{o.LeaseRenewedAt, opened} {
		if t.After(last) {
			last = t
		}
	}
	leaseRanOut := o.FoundSilent || now.Sub(last) > Lease
	return o.IsClaimedOrRunning() && leaseRanOut
}

// SilenceGrace returns how much longer than Lease the machine may go without reporting before it counts as silent. An order
// can reboot the machine, or cut its network until wire.DefaultVerifyTimeout has passed and the undo has run, and it must keep
// its slot in the batch meanwhile. The store adds the result to the time of each renewal, so that this also works on a
// replica that does not know about phases.
//
// "interval" is the time between the machine's check-ins. If a renewal fails, the machine repeats it after the next
// one.
func (o *Order) SilenceGrace(interval time.Duration) time.Duration {
	if renewal := o.SoakRenewalInterval(interval); renewal > 0 {
		return max(wire.DefaultVerifyTimeout, renewal+interval)
	}
	if wire.PhaseRank(o.Extra.Phase) >= wire.PhaseRank(wire.PhaseScript) {
		return wire.DefaultVerifyTimeout
	}
	return 0
}

// checkInsPerRenewal is how many check-ins pass between renewals during a soak. It keeps renewals well below half of an
// idle machine's traffic (R45).
const checkInsPerRenewal = 6

// SoakRenewalInterval returns how often a machine with this check-in interval should renew its claim during a soak, and 0 in other
// phases (wire.OrderLease.RenewAfterS). A soak can take a day, so frequent renewals would undo the savings of a long
// interval.
func (o *Order) SoakRenewalInterval(interval time.Duration) time.Duration {
	if o.Extra.Phase != wire.PhaseSoak {
		return 0
	}
	return max(Lease/3, checkInsPerRenewal*interval)
}

// MarkClaimed records that the order was delivered to its machine. Only the first delivery is audited, because a
// machine can return and reclaim an order many times.
func (o *Order) MarkClaimed(now time.Time) []audit.Event {
	o.TotalClaims++
	if o.State == wire.OrderWaiting {
		o.State, o.RequeueBlocker, o.ClaimedAt, o.RetryAt = wire.OrderClaimed, "", now.UTC(), time.Time{}
		o.Extra.MachineHoldsReason = ""
	}
	if o.TotalClaims > 1 {
		return nil
	}
	return []audit.Event{o.event(now, "machine:"+o.Machine, "order.claim", "")}
}

// Requeue makes a claimed order wait again, because the machine says that it has not received it.
func (o *Order) Requeue() { o.State = wire.OrderWaiting }

// isOutcomeCertain reports whether the order has ended with an outcome that is certain, either because the machine reported it
// or because the machine never had the order. An outcome that the plane set after handing out the order is not final:
// a later report from the machine overrides it.
func (o *Order) isOutcomeCertain() bool {
	switch o.State {
	case wire.OrderCancelled, wire.OrderExpired:
		return o.TotalClaims == 0 && !o.MayHaveRunBeforeRestore()
	case wire.OrderInterrupted:
		return o.Code == ""
	}
	return o.Ended()
}

// MayHaveRunBeforeRestore reports whether only the machine knows what became of the order: see
// wire.OrderRecord.MayHaveRunBeforeRestore.
func (o *Order) MayHaveRunBeforeRestore() bool { return o.Code == wire.OrderPlaneRestored }

// ApplyReport applies a status report from the machine. It ignores duplicates. It also ignores a "not started"
// report that belongs to an earlier claim of this order (see wire.OrderReport.ClaimNumber).
func (o *Order) ApplyReport(r *wire.OrderReport, now time.Time) (changed bool, events []audit.Event) {
	isForOtherClaim := r.ClaimNumber != 0 && r.ClaimNumber != o.TotalClaims
	givesOrderBack := r.State == wire.OrderWaiting || r.State == wire.OrderRefused
	late := isForOtherClaim && givesOrderBack
	if o.isOutcomeCertain() || late {
		return false, nil
	}

	switch r.State {
	case wire.OrderWaiting:
		// A machine reports a start just before it happens, and retracts that if it could not create the session.
		unstarted := o.State == wire.OrderRunning && r.ClaimNumber == o.TotalClaims
		if o.State != wire.OrderClaimed && !unstarted {
			return false, nil
		}

		o.StartedAt = time.Time{}
		o.State, o.RequeueBlocker, o.RetryAt = wire.OrderWaiting, machine.SanitizeCode(r.Code), now.UTC().Add(retryDelay)
		if r.Code == wire.OrderOutsideWindow && o.Extra.Window.ShiftKnown {
			o.RequeueBlocker = "" // SetWaitReasons names this reason for as long as it holds
		}

		o.Extra.Window = o.Extra.Window.withMissRecorded(o.RequeueBlocker != "", now)
		if r.Code == wire.CodeClockSkew {
			o.RetryAt = now.UTC().Add(wire.ClockSkewRetryDelay)
			o.Extra.Window = o.Extra.Window.withSkewUntil(o.RetryAt)
		}

		return true, nil
	case wire.OrderRunning:
		changed = o.State != wire.OrderRunning
		if changed {
			o.State = wire.OrderRunning
			o.Code = ""
			o.StartedAt = now.UTC()
			o.EndedAt = time.Time{}
		}

		if changed && o.Extra.OpensRelay {
			events = append(events, o.event(now, "machine:"+o.Machine, "meeting.begin", ""))
		}

		// The code stays until the order ends, so that a machine cannot change the record without limit.
		if r.Code == wire.OrderSurvivors && o.Code == "" {
			o.Code = r.Code
			changed = true
		}

		if wire.PhaseRank(r.Phase) > wire.PhaseRank(o.Extra.Phase) { // for the same reason, the phase only advances
			o.Extra.Phase = r.Phase
			changed = true
		}

		return changed, events
	}

	state, code := r.State, ""
	hasRecallCode := r.Code == wire.OrderJournalLost || r.Code == wire.OrderNotRun
	answersRecall := state == wire.OrderRefused && r.ClaimNumber == 0 && hasRecallCode
	switch {
	case answersRecall && o.State == wire.OrderRunning:
		state, code = wire.OrderInterrupted, wire.OrderForgotten
	case answersRecall && o.Code == wire.OrderForgotten:
		return false, nil // a duplicate
	case state == wire.OrderRefused && r.Code == wire.OrderJournalLost && o.MayHaveRunBeforeRestore():
		return false, nil // the machine does not know either
	case state == wire.OrderRefused && r.Code == wire.OrderNotRun && o.StartedAt.IsZero():
		if !o.MayHaveRunBeforeRestore() {
			return false, nil // a duplicate
		}
		state, code = wire.OrderCancelled, wire.OrderNotRun
	case state == wire.OrderRefused && !o.StartedAt.IsZero():
		// The machine did start this order, but no longer has a record of it because its journal was lost.
		state = wire.OrderInterrupted
	case state == wire.OrderRefused:
		code = machine.SanitizeCode(r.Code)
	case state == wire.OrderDone:
		o.Exit = r.ExitCode
		if r.ResultProof.WithinSizeLimit() {
			o.Extra.ResultProof = r.ResultProof
		}

		o.Extra.Phase = ""
		if wire.PhaseRank(r.Phase) > 0 {
			o.Extra.Phase = r.Phase
		}
		if r.Code != "" {
			code = machine.SanitizeCode(r.Code)
		}
		if code != "" && r.ExitCode != nil && *r.ExitCode == 0 { // a command that was cut off is never a success
			o.Exit = new(wire.ExitCutOff)
		}

		if r.WarningOrCause != "" && o.Exit != nil && *o.Exit == 0 {
			o.Extra.Warning = machine.SanitizeCode(r.WarningOrCause)
			o.LacksFetchedFiles = r.WarningOrCause == wire.OrderFetchFailed
		} else if r.WarningOrCause != "" {
			o.Extra.FailureCause = machine.SanitizeCode(r.WarningOrCause)
		}

		if d := r.DownloadProgress; d != nil {
			o.Extra.DownloadedTotal = wire.OrderDownload{ReceivedBytes: max(d.ReceivedBytes, 0), SizeBytes: max(d.SizeBytes, 0)}
		}
		if o.StartedAt.IsZero() { // the report of the start was lost
			o.StartedAt = cmp.Or(o.ClaimedAt, now.UTC()) // after a restore, the claim can be lost too
		}
	}

	if !wire.IsVoidedByRestore(state, code) {
		o.Extra.FailureResolved = false // nobody has seen this result
	}

	return true, o.end(state, code, "machine:"+o.Machine, now)
}

// EndWithoutReport ends the order without a report from the machine. A waiting order becomes cancelled. A claimed or
// running order becomes interrupted, because its result is unknown.
func (o *Order) EndWithoutReport(code, actor string, now time.Time) []audit.Event {
	if o.State == wire.OrderWaiting {
		return o.EndAsCancelled(code, actor, now)
	}
	return o.end(wire.OrderInterrupted, code, actor, now)
}

// EndAsCancelled cancels an order that its machine is not currently holding.
func (o *Order) EndAsCancelled(code, actor string, now time.Time) []audit.Event {
	return o.end(wire.OrderCancelled, code, actor, now)
}

// Expire ends a waiting order that the machine did not claim in time.
func (o *Order) Expire(now time.Time) []audit.Event {
	return o.end(wire.OrderExpired, "", "plane", now)
}

func (o *Order) end(state, code, actor string, now time.Time) []audit.Event {
	o.State, o.Code, o.EndedAt, o.RequeueBlocker, o.RetryAt = state, code, now.UTC(), "", time.Time{}
	return []audit.Event{o.event(now, actor, "order.end", code)}
}

// Cancel cancels the order at a user's request. It returns ErrStarted for a running order, and also for a claimed
// one, because the machine could start it at any time. However, a claimed order can be cancelled if "silent" is true
// (see Order.IsSilent), because it may never have reached the machine. The code gives the reason, and can be empty.
func (o *Order) Cancel(by machine.Requester, code string, silent bool, now time.Time) ([]audit.Event, error) {
	switch state := o.StateAt(now); {
	case state == wire.OrderCancelled:
		return nil, nil
	case wire.IsEndedOrderState(state):
		return nil, ErrEnded
	case state == wire.OrderRunning, state == wire.OrderClaimed && !silent:
		return nil, ErrStarted
	}
	return o.EndAsCancelled(code, by.AuditActor, now), nil
}

// RecordStopRequest records that a user asked to stop an order that its machine has claimed.
func (o *Order) RecordStopRequest(by machine.Requester, now time.Time) audit.Event {
	o.Extra.StopStatus = wire.StopSent
	return o.event(now, by.AuditActor, "order.stop", "")
}

// RecordStopReceipt records the machine's receipt for the stop.
func (o *Order) RecordStopReceipt(r wire.StopReceipt, now time.Time) []audit.Event {
	if r.RefusedReason == "" {
		o.Extra.StopStatus = wire.StopAccepted
		return nil
	}
	o.Extra.StopStatus = machine.SanitizeCode(r.RefusedReason)
	if o.Extra.StopStatus == wire.StopSent { // the plane would announce a stop that it no longer has
		o.Extra.StopStatus = wire.OrderRefused
	}
	return []audit.Event{o.event(now, "machine:"+o.Machine, "order.stop_refused", o.Extra.StopStatus)}
}

// View returns what the API shows about the order. m is the order's machine. If m is nil, the result
// omits the reasons for waiting that depend on the machine's state.
func (o *Order) View(m *wire.Machine, name string, now, opened time.Time) wire.OrderRecord {
	v := wire.OrderRecord{
		ID:                 o.OriginalID(),
		Machine:            o.Machine,
		MachineName:        name,
		Submitter:          o.Submitter,
		Actor:              o.Extra.Actor,
		State:              o.StateAt(now),
		Silent:             o.IsSilent(now, opened),
		Code:               o.Code,
		Exit:               o.Exit,
		SubmittedAt:        wire.Time{Time: o.SubmittedAt},
		StartedAt:          wire.TimeOrNil(o.StartedAt),
		EndedAt:            wire.TimeOrNil(o.EndedAt),
		ExpiresAt:          wire.Time{Time: o.ExpiresAt},
		SizeBytes:          o.SealedSize,
		Alone:              o.RunsAlone,
		Batch:              o.Extra.Batch,
		WasRetried:         o.Extra.RetriedInLaterRound,
		Repair:             o.Extra.Repair,
		IsRelay:            o.Extra.OpensRelay,
		NotBefore:          wire.TimeOrNil(o.Extra.NotBefore),
		StopStatus:         o.Extra.StopStatus,
		ShutdownPending:    o.Extra.ReturnCondition.ShutdownPending,
		Awaits:             o.AwaitedEvent,
		Kind:               o.Extra.Kind,
		Release:            o.Extra.Release,
		ResultProof:        o.Extra.ResultProof,
		Warning:            o.Extra.Warning,
		VerifyFailureCause: o.Extra.FailureCause,
		Window:             o.Extra.Window.Daily,
	}

	if !o.Succeeded() { // an older planed takes a result and leaves the phase as it is
		v.Phase = o.Extra.Phase
	}
	if d := o.Extra.DownloadProgress; o.isDownloading() && d.SizeBytes > 0 {
		v.DownloadProgress = &d
	}
	if o.Extra.DownloadedTotal.SizeBytes > 0 {
		v.DownloadedTotal = new(o.Extra.DownloadedTotal)
	}

	switch {
	case v.State == wire.OrderWaiting:
		v.WaitsFor = o.machineWaitReasons(m, now)
	case v.State == wire.OrderExpired:
		v.EndedAt = wire.TimeOrNil(o.ExpiresAt)
	default:
		v.ClaimedAt = wire.TimeOrNil(o.ClaimedAt)
	}

	return v
}

// refusedAsObsolete reports whether the machine refused the order because it was expired or superseded.
func (o *Order) refusedAsObsolete() bool {
	obsolete := []string{wire.OrderEntryOlder, wire.OrderExpiredCode, wire.OrderReplaced, wire.OrderReleaseOlder}
	return o.State == wire.OrderRefused && slices.Contains(obsolete, o.Code)
}
