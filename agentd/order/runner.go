package order

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/wire"
)

const (
	maxRunning = 4
	// maxClaims limits the number of claims after one check, in case the plane keeps sending orders that do
	// not start.
	maxClaims = 64
	// lookEvery is the interval at which the runner polls the sessions of running orders.
	lookEvery = time.Second
	// lostAfter is how long a newly started agentd waits before it treats a missing session as lost. If the
	// previous agentd crashed while creating the session, the session may still appear.
	lostAfter = 15 * time.Second
	// minAskAfter and maxAskAfter bound the polling delay that the plane can request for orders. maxAskAfter
	// also caps the time between renewals of a running order's claim.
	minAskAfter = time.Minute
	maxAskAfter = time.Hour
	never       = math.MaxInt64
	// maxLogged limits the number of messages in Runner.logged.
	maxLogged = 1000
)

// Plane is a connection to the plane. It presents the machine's credential.
type Plane interface {
	ClaimOrder(ctx context.Context, c wire.OrderClaim) (*wire.OrderOffer, error)
	RenewOrder(ctx context.Context, id string) (*wire.OrderLease, error)
	ReportOrder(ctx context.Context, id string, r wire.OrderReport) (*wire.OrderLease, error)
	Close()
}

// rejected reports whether the plane will never accept the request, for example because it does not know
// the order.
func rejected(err error) bool {
	var r interface{ Rejected() bool }
	return errors.As(err, &r) && r.Rejected()
}

// Sessions runs orders as sessions.
type Sessions interface {
	// Start creates the session. It calls begin() when everything is prepared, and creates the session only
	// if begin() returns nil. The error wraps ErrUnclear if the session may exist. After any other error,
	// the session does not exist and never will.
	Start(ctx context.Context, o *wire.Order, session string, begin func() error) error
	// Look returns the state of a session: wire.SessionRunning, SessionExited with the exit code,
	// SessionGone or SessionUnclear.
	Look(session string) (state string, exit int)
	// Idle reports whether no session is running or starting.
	Idle() bool
}

// ErrUnclear means that the session may or may not have been created.
var ErrUnclear = errors.New("cannot tell whether the session exists")

// Runner claims orders, starts them and reports how they ended.
//
// After a failed request, it sends nothing until the plane has accepted the machine's next check. Machines
// spread out their checks after a plane outage, so this rule spreads out their order requests too (R19).
type Runner struct {
	Journal  *Journal
	Gate     *Gate
	Sessions Sessions
	Dial     func() (Plane, error)
	// Holds returns the code of a blocker that prevents orders from starting, or "" if orders can start.
	// While the machine's clock may be wrong, Holds must return a code.
	Holds func() string
	Now   func() time.Time // the wall clock
	Log   hclog.Logger

	once   sync.Once
	wake   chan struct{}
	starts sync.WaitGroup
	began  time.Time
	spawn  func(func()) // runs a function in the background

	// The next two fields are atomic because the Checked method sets them and must not block. It cannot take
	// mu, which is held while the journal is written to disk.
	reached   atomic.Bool // the plane has accepted a check since the last failed request
	announced atomic.Bool // the plane may have an order for this machine

	mu       sync.Mutex
	askAt    time.Time          // when to ask for orders even if the plane has announced none; zero means now
	starting map[Name]start     // claimed orders that are not in the journal yet
	answers  []answer           // reports about orders that did not start
	renewAt  map[Name]time.Time // when to renew the claims of running orders
	logged   map[string]string  // for each log message, the error that was logged last
}

// start is an order that is being started.
type start struct {
	workspaceDigest string
	alone           bool
	claim           int64 // see wire.OrderOffer
	// fetched is when the order was fetched. The order's expiry is compared with this time and not with the start of
	// its session, because preparing a workspace can take long.
	fetched time.Time
}

type answer struct {
	id     string
	report wire.OrderReport
}

func (r *Runner) init() {
	r.once.Do(func() {
		r.wake = make(chan struct{}, 1)
		r.starting, r.renewAt, r.logged = map[Name]start{}, map[Name]time.Time{}, map[string]string{}
		if r.began.IsZero() {
			r.began = time.Now()
		}
		if r.spawn == nil {
			r.spawn = r.starts.Go
		}
	})
}

// Checked must be called after every accepted check. `announced` is the value of
// wire.CheckAnswer.OrdersWaiting. Checked never blocks (R17).
func (r *Runner) Checked(announced bool) {
	r.init()
	if announced {
		r.announced.Store(true)
	}
	r.reached.Store(true)
	r.poke()
}

// Pause suspends the runner's requests until the plane accepts another check (see Runner.Checked).
func (r *Runner) Pause() { r.reached.Store(false) }

func (r *Runner) poke() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Run claims, starts and reports orders until the context ends. Before it returns, it waits for the orders
// that are being started. Orders that are already running continue after Run has returned.
func (r *Runner) Run(ctx context.Context) {
	r.init()
	defer r.starts.Wait()
	for ctx.Err() == nil {
		var tick <-chan time.Time
		if r.step(ctx) {
			tick = time.After(lookEvery)
		}
		select {
		case <-ctx.Done():
		case <-r.wake:
		case <-tick:
		}
	}
}

// step runs one iteration of the runner's loop. It reports whether any order is still running.
func (r *Runner) step(ctx context.Context) (running bool) {
	running = r.look()
	if !r.due() {
		return running
	}
	p, err := r.Dial()
	if err == nil {
		defer p.Close()
		err = r.exchange(ctx, p)
	}
	if ctx.Err() != nil {
		return running
	}
	if err != nil {
		r.reached.Store(false)
		r.announced.Store(true) // the lost answer may have contained an order
	}
	r.warn("cannot exchange orders with the plane; trying again after the next check", err)
	return running
}

// warn logs the message `what` with an error. It does not repeat the message while the error stays the
// same. A nil err means that the problem is over.
func (r *Runner) warn(what string, err error) {
	text := ""
	if err != nil {
		text = err.Error()
	}
	r.mu.Lock()
	changed := r.logged[what] != text
	if len(r.logged) >= maxLogged {
		clear(r.logged)
	}
	if r.logged[what] = text; err == nil {
		delete(r.logged, what)
	}
	r.mu.Unlock()
	if changed && err != nil {
		r.Log.Warn(what, "error", text)
	}
}

var errTooMany = fmt.Errorf("the plane sent %d orders in a row that could not be started", maxClaims)

// exchange sends pending status reports, and then claims orders until no more can start. The reports go first,
// because the plane would otherwise hand out the unreported orders again.
func (r *Runner) exchange(ctx context.Context, p Plane) error {
	for range maxClaims {
		if err := r.report(ctx, p); err != nil {
			return err
		}
		if !r.mayClaim() {
			return nil
		}
		if err := r.claim(ctx, p); err != nil {
			return err
		}
	}
	return errTooMany
}

// look finds out which orders have ended, and records their results in the journal. It reports whether any
// order is still running.
func (r *Runner) look() (running bool) {
	for n, e := range r.orders() {
		if e.State != wire.OrderRunning {
			continue
		}
		state, exit := r.Sessions.Look(e.Session)
		switch {
		case state == wire.SessionExited:
			r.end(n, wire.OrderDone, &exit)
		case state == wire.SessionGone && time.Since(r.began) >= lostAfter:
			r.end(n, wire.OrderInterrupted, nil)
		default:
			running = true
		}
	}
	r.warn("cannot save the result of an order; trying again", r.Journal.Save())
	return running
}

// orders returns the running orders, and the finished orders whose result the plane has not confirmed yet.
// It leaves out the orders that are being started, because their start can still fail.
func (r *Runner) orders() map[Name]Entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.Journal.Orders()
	for n := range r.starting {
		delete(all, n)
	}
	return all
}

func (r *Runner) end(n Name, state string, exit *int) {
	r.Journal.End(n, state, exit) // if this cannot write the journal, look() writes it later
	r.Log.Info("an order ended", "order", n.ID, "state", state)
	r.mu.Lock()
	delete(r.renewAt, n)
	r.mu.Unlock()
	r.announced.Store(true) // another order may have been waiting for this one to finish
}

// due reports whether the runner should connect to the plane now: the plane can probably be reached, and
// there is something to report or to ask.
func (r *Runner) due() bool {
	if !r.reached.Load() {
		return false
	}
	r.mu.Lock()
	answers := len(r.answers)
	r.mu.Unlock()
	if answers > 0 || r.mayClaim() {
		return true
	}
	for n, e := range r.own() {
		if e.State != wire.OrderRunning || r.mustRenew(n) {
			return true
		}
	}
	return false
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
		} else if _, err = p.ReportOrder(ctx, n.ID, wire.OrderReport{State: e.State, Exit: e.Exit}); err == nil || rejected(err) {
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
	r.mu.Unlock()
	var lease *wire.OrderLease
	var err error
	if told {
		lease, err = p.RenewOrder(ctx, n.ID)
	} else {
		lease, err = p.ReportOrder(ctx, n.ID, wire.OrderReport{State: wire.OrderRunning})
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

func within(seconds float64, least, most time.Duration) time.Duration {
	if !(seconds < most.Seconds()) { // this is also true if seconds is NaN
		return most
	}
	return max(least, time.Duration(seconds*float64(time.Second)))
}
