package order

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	maxRunning = 4
	// maxRepairs is how many orders with wire.Order.Repair can run in addition.
	maxRepairs = 4
	// maxClaims limits the number of claims after one check-in, in case the plane keeps sending orders that do
	// not start.
	maxClaims = 64
	// sessionPollInterval is the interval at which the runner polls the sessions of running orders.
	sessionPollInterval = time.Second
	// missingSessionGrace is how long a newly started agentd waits before it treats a missing session as lost. If the
	// previous agentd crashed while creating the session, the session may still appear.
	missingSessionGrace = 15 * time.Second
	// minPollDelay and maxPollDelay bound the polling delay that the plane can request for orders. maxPollDelay
	// also caps the time between renewals of a running order's claim.
	minPollDelay = time.Minute
	maxPollDelay = time.Hour
	// minBatchPollDelay replaces minPollDelay for a plane that knows batches.
	minBatchPollDelay = wire.MinNextClaimS * time.Second
	// probeGrace is how long after its start agentd does not report that the probes hold the orders.
	probeGrace = time.Minute
	// probePollInterval is how soon a claim that waits for the first probes is considered again.
	probePollInterval = 200 * time.Millisecond
	never             = math.MaxInt64
	// maxLogged limits the number of messages in Runner.lastErrByMessage.
	maxLogged = 1000
)

// PlaneClient is a client for the plane. It presents the machine's credential.
type PlaneClient interface {
	ClaimOrder(ctx context.Context, c wire.OrderClaim) (*wire.OrderOffer, error)
	RenewOrder(ctx context.Context, id string) (*wire.OrderLease, error)
	ReportOrder(ctx context.Context, id string, r wire.OrderReport) (*wire.OrderLease, error)
}

// isPermanentRejection reports whether the plane will never accept the request, for example because it does not know
// the order.
func isPermanentRejection(err error) bool {
	var r interface{ IsPermanent() bool }
	return errors.As(err, &r) && r.IsPermanent()
}

// Sessions runs orders as sessions.
type Sessions interface {
	// Start creates the session. It calls begin() when everything is prepared, and creates the session only
	// if begin() returns nil. The error wraps ErrSessionMayExist if the session may exist. After any other error,
	// the session does not exist and never will.
	Start(ctx context.Context, o *wire.Order, session string, begin func() error) error
	Poll(session string) SessionStatus
	// Stop makes the session's whole job end soon, also if agentd exits meanwhile. An order with phases starts its undo
	// instead, and ends at the second stop. A repetition with the same time of signing changes nothing.
	Stop(ctx context.Context, session string, signedAt time.Time) error
	// IsIdle reports whether no session is running or starting.
	IsIdle() bool
}

// SessionStatus is the state of an order's session.
type SessionStatus struct {
	State                  string // wire.SessionRunning, SessionExited, SessionGone or SessionUnclear
	ExitCode               int
	CutOffCause            string // "", or a code such as wire.OrderTimedOut
	HasUnkillableProcesses bool   // the session was cut off, and still runs because some processes cannot be ended
	Phase                  string // see wire.OrderRecord.Phase
	DownloadProgress       wire.OrderDownload
}

// ErrSessionMayExist means that the session may or may not have been created.
var ErrSessionMayExist = errors.New("cannot tell whether the session exists")

// Runner claims orders, starts them and reports how they ended.
//
// After a failed request, it sends nothing until the plane has accepted the machine's next check-in. Machines
// spread out their check-ins after a plane outage, so this rule spreads out their order requests too (R19).
type Runner struct {
	Journal  *Journal
	Gate     *Gate
	Sessions Sessions
	Dial     func() (PlaneClient, error)
	Signers  func() ([]wire.Signer, error) // as for NewVerifier
	// BlockerCode returns the code of a blocker that prevents orders from starting, or "" if orders can start.
	// While the plane's time is unknown, BlockerCode must return a code. If several apply, it must prefer one
	// for which wire.IsBypassedByRepair is false.
	BlockerCode func() string
	Now         func() time.Time // the wall clock
	Log         hclog.Logger
	// PlaneNow returns the time by the plane's clock. RelaysDisabled reports whether the machine refuses relays. Both can be nil.
	PlaneNow       func() time.Time
	RelaysDisabled func() bool
	// Zone returns the machine's time zone. If it is nil, that is UTC.
	Zone func() *time.Location
	// SigningKey returns the key that signs results. It can be nil, or return nil.
	SigningKey func() *machinekey.Key
	// JournalLostAt is when a new journal has last replaced a lost one, or zero.
	JournalLostAt time.Time
	// DiskResetsOnReboot reports whether the next boot will undo the changes to the journal. It can be nil.
	DiskResetsOnReboot func() bool
	// ShutdownPending reports whether the machine is shutting down, or will soon. RequestCheckIn makes the machine check in, and
	// must not block. Both can be nil.
	ShutdownPending func() bool
	RequestCheckIn  func()
	// WantsJoinPolls reports whether the machine should poll because it has just joined. It can be nil.
	WantsJoinPolls func() bool

	initOnce  sync.Once
	wake      chan struct{}
	startsWG  sync.WaitGroup
	startedAt time.Time
	spawn     func(func()) // runs a function in the background

	awaitsProbes bool // the latest step postponed a claim for them; only Run's goroutine uses it
	sawOverload  bool // it ends the polls of WantsJoinPolls; only Run's goroutine uses it

	// The next three fields are atomic because the OnCheckIn method sets them and must not block. It cannot take
	// mu, which is held while the journal is written to disk.
	acceptedCheckIns      atomic.Uint64 // the number of accepted check-ins
	checkedInSinceFailure atomic.Bool   // the plane has accepted a check-in since the last failed request began
	ordersMayBeWaiting    atomic.Bool   // the plane may have an order for this machine

	mu                 sync.Mutex
	nextPollAt         time.Time                    // when to ask for orders even if the plane has announced none; zero means now
	starting           map[JournalKey]startingOrder // claimed orders that are not in the journal yet
	notStartedReports  []notStartedReport           // reports about orders that did not start
	leaseRenewAt       map[JournalKey]time.Time     // when to renew the claims of running orders
	progress           map[JournalKey]progress      // what the reports about running orders say
	downloadReportedAt time.Time                    // see recordDownloadProgress
	pendingStops       map[JournalKey]pendingStop   // verified stops that are not carried out yet
	stopReceipts       []wire.StopReceipt           // for the next claim
	lastSentHoldReason string                       // wire.OrderClaim.HoldReason of the last claim
	lastSentTimeShift  time.Duration                // likewise for TimeOfDayShiftS
	checkInTimer       *time.Timer                  // calls RequestCheckIn; nil until the plane has asked for that
	iterations         loopIterations
	lastErrByMessage   map[string]string // for each log message, the error that was logged last
}

// startingOrder is an order that is being started.
type startingOrder struct {
	origin            Provenance
	workspaceDigest   string
	isExclusive       bool
	isRepair          bool
	isRelay           bool
	cancelPreparation context.CancelCauseFunc // ends the preparation
	claimNumber       int64                   // see wire.OrderOffer
	// fetchedAt is when the order was fetched. The order's expiry is compared with this time and not with the start of
	// its session, because preparing a workspace can take long.
	fetchedAt Clocks
}

func (r *Runner) init() {
	r.initOnce.Do(func() {
		r.wake = make(chan struct{}, 1)
		r.starting = map[JournalKey]startingOrder{}
		r.leaseRenewAt = map[JournalKey]time.Time{}
		r.progress = map[JournalKey]progress{}
		r.pendingStops = map[JournalKey]pendingStop{}
		r.lastErrByMessage = map[string]string{}
		r.iterations.stepFinished = make(chan struct{})
		if r.startedAt.IsZero() {
			r.startedAt = time.Now()
		}

		if r.spawn == nil {
			r.spawn = r.startsWG.Go
		}
	})
}

// OnCheckIn must be called after every accepted check-in. `announced` is the value of
// wire.CheckAnswer.OrdersWaiting. OnCheckIn never blocks (R17).
func (r *Runner) OnCheckIn(announced bool) {
	r.init()
	if announced {
		r.ordersMayBeWaiting.Store(true)
	}
	r.acceptedCheckIns.Add(1)
	r.checkedInSinceFailure.Store(true)
	r.wakeUp()
}

// PauseUntilCheckIn suspends the runner's requests until the plane accepts another check-in (see Runner.OnCheckIn).
func (r *Runner) PauseUntilCheckIn() { r.checkedInSinceFailure.Store(false) }

// OnSessionEnded makes the runner poll its sessions now. It never blocks.
func (r *Runner) OnSessionEnded() {
	r.init()
	r.wakeUp()
}

func (r *Runner) wakeUp() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Run claims, starts and reports orders until the context ends. Before it returns, it waits for the orders
// that are being started. Orders that are already running continue after Run has returned.
func (r *Runner) Run(ctx context.Context) {
	r.init()
	defer r.startsWG.Wait()

	for ctx.Err() == nil {
		r.countStepBegun()
		running := r.step(ctx)
		r.countStepFinished()
		select {
		case <-ctx.Done():
		case <-r.wake:
		case <-r.nextStepTimer(running):
		}
	}
}

// nextStepTimer returns a channel that fires when the runner has something to do by itself, or nil if only a check-in or a
// person can give it work.
func (r *Runner) nextStepTimer(running bool) <-chan time.Time {
	if r.awaitsProbes {
		return time.After(probePollInterval)
	}
	if running {
		return time.After(sessionPollInterval)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if left := time.Until(r.nextPollAt); left > 0 && left <= maxPollDelay {
		return time.After(left)
	}
	return nil
}

// step runs one iteration of the runner's loop. It reports whether any order is still running.
func (r *Runner) step(ctx context.Context) (running bool) {
	r.awaitsProbes = false
	r.applyStops(ctx)
	running = r.pollSessions()
	if !r.shouldConnect() {
		return running
	}

	checkIns := r.acceptedCheckIns.Load()
	p, err := r.Dial()
	if err == nil {
		err = r.reportAndClaim(ctx, p)
	}
	if ctx.Err() != nil {
		return running
	}
	if err != nil {
		r.sawOverload = r.sawOverload || isOverload(err)
		r.checkedInSinceFailure.Store(false)
		r.ordersMayBeWaiting.Store(true) // the lost answer may have contained an order
		// A check-in that has overtaken the request counts as the next one. It may be the very cause of the failure, if it
		// was the first with a new credential.
		if r.acceptedCheckIns.Load() != checkIns {
			r.checkedInSinceFailure.Store(true)
		}
	}

	r.warnOnChange("cannot exchange orders with the plane; trying again after the next check", err)
	return running
}

// warnOnChange logs the message `what` with an error. It does not repeat the message while the error stays the
// same. A nil err means that the problem is over.
func (r *Runner) warnOnChange(what string, err error) {
	text := ""
	if err != nil {
		text = err.Error()
	}

	r.mu.Lock()
	changed := r.lastErrByMessage[what] != text
	if len(r.lastErrByMessage) >= maxLogged {
		clear(r.lastErrByMessage)
	}
	if r.lastErrByMessage[what] = text; err == nil {
		delete(r.lastErrByMessage, what)
	}
	r.mu.Unlock()
	if changed && err != nil {
		r.Log.Warn(what, "error", text)
	}
}

var errTooManyFailedStarts = fmt.Errorf("%d consecutive orders failed to start", maxClaims)

// reportAndClaim sends pending status reports, and then claims orders until no more can start. The reports go first,
// because the plane would otherwise hand out the unreported orders again.
func (r *Runner) reportAndClaim(ctx context.Context, p PlaneClient) error {
	for range maxClaims {
		if err := r.sendReports(ctx, p); err != nil {
			return err
		}
		if !r.shouldClaim() {
			return nil
		}
		if err := r.claim(ctx, p); err != nil {
			return err
		}
	}

	return errTooManyFailedStarts
}

// pollSessions finds out which orders have ended, and records their results in the journal. It reports whether any
// order is still running.
func (r *Runner) pollSessions() (running bool) {
	for n, e := range r.openOrders() {
		if e.State != wire.OrderRunning {
			continue
		}

		switch o := r.Sessions.Poll(e.SessionID); {
		case o.State == wire.SessionExited:
			if o.CutOffCause != "" && o.ExitCode == 0 {
				o.ExitCode = wire.ExitCutOff // programs that do not know the code must not see a success
			}
			r.recordEnd(n, Result{State: wire.OrderDone, Exit: &o.ExitCode, Code: o.CutOffCause, FailedPhase: o.Phase})
		case o.State == wire.SessionGone && time.Since(r.startedAt) >= missingSessionGrace:
			r.recordEnd(n, Result{State: wire.OrderInterrupted})
		default:
			r.recordProgress(n, o)
			r.recordDownloadProgress(n, o.DownloadProgress)
			running = true
		}
	}

	r.warnOnChange("cannot save the result of an order; trying again", r.Journal.SaveIfChanged())
	return running
}

// openOrders returns the running orders, and the finished orders whose result the plane has not confirmed yet.
// It leaves out the orders that are being started, because their start can still fail.
func (r *Runner) openOrders() map[JournalKey]JournalEntry {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.Journal.RunningOrUnconfirmed()
	for n := range r.starting {
		delete(all, n)
	}
	return all
}

// progress is how far a running order has come.
type progress struct {
	phase                  string
	hasUnkillableProcesses bool
	download               wire.OrderDownload
}

// recordProgress makes the runner report a running order again when it gets survivors or another phase.
func (r *Runner) recordProgress(n JournalKey, o SessionStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	was := r.progress[n]
	if now := (progress{cmp.Or(o.Phase, was.phase), o.HasUnkillableProcesses || was.hasUnkillableProcesses, was.download}); now != was {
		r.progress[n] = now
		delete(r.leaseRenewAt, n)
	}
}

func (r *Runner) recordEnd(n JournalKey, how Result) {
	r.Journal.RecordEnd(n, how) // if this cannot write the journal, pollSessions() writes it later
	r.Log.Info("an order ended", "order", n.OrderID, "state", how.State)
	r.mu.Lock()
	delete(r.leaseRenewAt, n)
	delete(r.progress, n)
	r.mu.Unlock()
	r.ordersMayBeWaiting.Store(true) // another order may have been waiting for this one to finish
}

// shouldConnect reports whether the runner should connect to the plane now: the plane can probably be reached, and
// there is something to report or to ask.
func (r *Runner) shouldConnect() bool {
	if !r.checkedInSinceFailure.Load() {
		return false
	}

	r.mu.Lock()
	answers := len(r.notStartedReports)
	r.mu.Unlock()

	if answers > 0 || r.shouldClaim() {
		return true
	}

	for n, e := range r.openOrdersOfCurrentID() {
		if e.State != wire.OrderRunning || r.isLeaseRenewalDue(n) {
			return true
		}
	}

	return false
}

func clampSeconds(seconds float64, least, most time.Duration) time.Duration {
	if !(seconds < most.Seconds()) { // this is also true if seconds is NaN
		return most
	}
	return max(least, time.Duration(seconds*float64(time.Second)))
}
