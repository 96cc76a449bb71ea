package doorbell

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/system/backoff"
)

const (
	// longInterval is the shortest check-in interval at which a machine does not wait.
	longInterval = time.Minute
	// A connection that ends before stableAfter counts as a failure, and doubles the delay before the next one.
	stableAfter     = 10 * time.Minute
	firstRetryDelay = 5 * time.Second
	maxRetryDelay   = time.Hour
	// yieldDuration is how long the bell stays closed after it may have kept other work from connecting.
	yieldDuration = time.Hour
)

// Keeper holds the connection. After Init, it is safe for concurrent use. Its methods that begin with On never block (R17).
type Keeper struct {
	File string // keeps the ticket across restarts
	Dial func(context.Context, Ticket) (net.Conn, error)
	// Permits reports whether the machine may wait with a ticket. It may read the disk.
	Permits func(Ticket) bool
	// Claim makes the machine ask the plane for orders. It must not block.
	Claim func()
	// Now must count the time in which the machine sleeps.
	Now func() time.Time
	Log hclog.Logger

	wake chan struct{}

	// Only Run uses these fields.
	saved       Ticket
	retryDelays backoff.Delays
	yield       pause // unlike retry, it outlasts an order

	mu              sync.Mutex
	ticket          Ticket
	allowance       allowance
	retry           pause
	isOnline        bool // the plane accepted the latest check-in
	hasLongInterval bool // see longInterval
	isOpen          bool
	isSuspected     bool // other work got no connection while this one was open
}

// pause is a time without a connection. It also ends if the clock is set far back.
type pause struct {
	from   time.Time
	length time.Duration
}

func (p pause) isOver(now time.Time) bool { return now.Sub(p.from).Abs() >= p.length }

// Init reads the stored ticket.
func (k *Keeper) Init() {
	k.wake = make(chan struct{}, 1)
	k.retryDelays = backoff.Delays{First: firstRetryDelay, Limit: maxRetryDelay}
	k.saved = readTicket(k.File)
	k.ticket = k.saved
	k.allowance = fullAllowance()
}

// OnCheckIn must be called after every accepted check-in.
func (k *Keeper) OnCheckIn(interval time.Duration) {
	now := k.Now()
	k.mu.Lock()
	defer k.mu.Unlock()

	k.isOnline = true
	k.hasLongInterval = interval >= longInterval
	k.allowance.earn(now)
	k.wakeUp()
}

// OnOffline closes the bell until the plane accepts a check-in. Call it when a check-in fails, and when the check-ins stop.
func (k *Keeper) OnOffline() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.isOnline = false
	k.wakeUp()
}

// OnOrder must be called for each order that starts. Its ticket can be empty.
func (k *Keeper) OnOrder(t Ticket, isFullSigner bool) {
	t.OrderedAt = k.Now()
	t.IsFull = isFullSigner
	k.mu.Lock()
	defer k.mu.Unlock()

	k.allowance.refundRing()
	if t.Proof != "" && t.mayReplace(k.ticket) {
		k.ticket = t
		k.retry = pause{}
		k.wakeUp()
	}
}

// OnPickUp must be called when a user makes the machine claim over SSH. The ring for the same order causes an empty claim, of
// which a script could otherwise cause enough to reach the plane's rate limit.
func (k *Keeper) OnPickUp() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.allowance.addClaims(-1)
}

// OnNoConnection must be called when a relay or a transfer cannot open a connection that it needs.
func (k *Keeper) OnNoConnection() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.isOpen {
		k.isSuspected = true
		k.wakeUp()
	}
}

// WouldPollsHelp reports whether the machine hears no bell, and nobody has chosen to reduce its traffic.
func (k *Keeper) WouldPollsHelp() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !k.isOpen && !k.hasLongInterval
}

func (k *Keeper) wakeUp() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// Run waits for rings until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.wake:
		}

		t, isWanted := k.wantedTicket()
		if !isWanted || !k.payForConnection() {
			continue
		}

		began := k.Now()
		err := k.connectAndListen(ctx, t)
		if ctx.Err() == nil {
			k.Log.Debug("not waiting at the depot; orders arrive with the check-ins", "reason", err)
			k.planNextConnection(err, k.Now().Sub(began) >= stableAfter)
		}
	}
}

// wantedTicket returns the latest ticket, and reports whether the machine should wait with it. If so, it saves the ticket.
func (k *Keeper) wantedTicket() (t Ticket, isWanted bool) {
	k.mu.Lock()
	t, hasLongInterval := k.ticket, k.hasLongInterval
	k.mu.Unlock()

	if hasLongInterval || !t.isCurrent(k.Now()) {
		return t, false
	}
	if !k.Permits(t) {
		k.dropPrecedence(t)
		return t, false
	}

	k.saveIfDue(t)
	return t, true
}

// dropPrecedence lets a limited key replace a ticket that the machine cannot use, such as that of a removed signer.
func (k *Keeper) dropPrecedence(t Ticket) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.ticket == t {
		k.ticket.IsFull = false
	}
}

// payForConnection returns false, and pays nothing, if the machine must not connect now.
func (k *Keeper) payForConnection() bool {
	now := k.Now()
	k.mu.Lock()
	defer k.mu.Unlock()

	isPaused := !k.retry.isOver(now) || !k.yield.isOver(now)
	if !k.isOnline || isPaused {
		return false
	}
	return k.allowance.spendOnConnection()
}

// planNextConnection takes the reason why a connection failed or ended.
func (k *Keeper) planNextConnection(why error, wasStable bool) {
	if wasStable {
		k.retryDelays.Reset()
	}

	now := k.Now()
	refusal, isRefused := errors.AsType[*depot.Refusal](why)
	k.mu.Lock()
	defer k.mu.Unlock()

	switch {
	case errors.Is(why, errBlocksOtherWork):
		k.yield = pause{now, yieldDuration}
	case errors.Is(why, errOffline): // the bell may have taken the check-in's connection, and would take that of an order's result
		k.yield = pause{now, k.retryDelays.Next()}
	case errors.Is(why, errUnwanted): // there may be a new ticket
		k.wakeUp()
	case wasStable && errors.Is(why, errNoEcho): // a check-in has just worked, as after sleep or on a new network
		k.wakeUp()
	case isRefused && !refusal.IsTransient(): // the depot is too old, or does not accept the ticket
		k.retry = pause{now, maxRetryDelay}
	default:
		k.retry = pause{now, k.retryDelays.Next()}
	}
}
