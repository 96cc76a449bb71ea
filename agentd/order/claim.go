package order

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/wire"
)

// busy describes the orders that are currently running or starting.
type busy struct {
	orders     int
	have       []string        // the IDs of these orders, for wire.OrderClaim.Have
	workspaces map[string]bool // digests of the workspaces in use; a workspace runs one order at a time
	alone      bool            // one of these orders allows no other work to run alongside it
	// `unreported` is true if an order failed to start and the plane has not been told yet.
	unreported bool
}

// busy returns the orders that are running or starting. It holds r.mu throughout, because an order can leave
// r.starting at any moment.
func (r *Runner) busy() busy {
	b := busy{workspaces: map[string]bool{}}
	machine := r.Gate.Machine()
	add := func(n Name, workspaceDigest string, alone bool) {
		b.orders++
		b.alone = b.alone || alone
		if workspaceDigest != "" {
			b.workspaces[workspaceDigest] = true
		}
		if n.Machine == machine {
			b.have = append(b.have, n.ID)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	b.unreported = len(r.answers) > 0
	for n, e := range r.Journal.Orders() {
		if _, starts := r.starting[n]; !starts && e.State == wire.OrderRunning {
			add(n, e.WorkspaceDigest, e.Alone)
		}
	}
	for n, s := range r.starting {
		add(n, s.workspaceDigest, s.alone)
	}
	return b
}

// mayClaim reports whether the machine can start another order, and has a reason to ask the plane for
// one.
func (r *Runner) mayClaim() bool {
	r.mu.Lock()
	wanted := r.announced.Load() || !time.Now().Before(r.askAt)
	r.mu.Unlock()
	if !wanted || r.Holds() != "" {
		return false
	}
	b := r.busy()
	return b.orders < maxRunning && !b.alone
}

// claim asks the plane for one order, and starts it.
func (r *Runner) claim(ctx context.Context, p Plane) error {
	b := r.busy()
	if b.unreported {
		// Report the order that failed to start before claiming another. Otherwise the plane would hand out the
		// same order again and then ignore the failure report as outdated.
		return nil
	}
	r.announced.Store(false) // clear it before the request, so that a check can set it again during the request
	r.Journal.Forget(r.Now())
	offer, err := p.ClaimOrder(ctx, wire.OrderClaim{Have: b.have, Busy: slices.Sorted(maps.Keys(b.workspaces)), Idle: b.orders == 0 && r.Sessions.Idle()})
	if rejected(err) { // this version of the plane does not support orders
		offer, err = &wire.OrderOffer{}, nil
	}
	if err != nil {
		return err
	}
	// If the plane sent an order, schedule another claim, because the plane may ignore our report and offer that
	// order again. If it sent none, wait until a check says that orders are waiting, so that idle machines do not
	// poll.
	next := time.Duration(never)
	if wire.IsOrderID(offer.ID) {
		next = within(offer.NextS, minAskAfter, maxAskAfter)
		if r.accept(ctx, offer) && offer.More {
			r.announced.Store(true)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.askAt = time.Now().Add(next)
	return nil
}

// accept starts an order that the plane has handed out, or queues a report that says why the order cannot
// start. It returns false if the order is postponed. The caller then stops claiming orders, because the
// next ones might be postponed for the same reason.
func (r *Runner) accept(ctx context.Context, offer *wire.OrderOffer) bool {
	o, err := r.Gate.Admit(offer.ID, offer.Sealed)
	if err != nil {
		r.warn("the plane sent an order that this machine does not accept", err)
		return r.refuse(offer.ID, offer.Claim, err)
	}
	n, s, b := Name{o.Machine, o.ID}, start{r.Gate.Address.WorkspaceDigest(o), o.Alone, offer.Claim, r.Now()}, r.busy()
	err = r.Journal.Check(o, s.fetched)
	switch {
	case errors.Is(err, errKnown):
		r.reportAgain(n)
		return true
	case slices.Contains(b.have, o.ID): // the plane has handed out the order twice, and it is already being started
		return true
	case err != nil:
	case b.workspaces[s.workspaceDigest]:
		err = waits(wire.CodeWorkspaceBusy)
	case o.Alone && b.orders > 0:
		err = waits(wire.CodeBusy)
	}
	if err != nil {
		r.warn("did not start order "+o.ID, err)
		return r.refuse(o.ID, offer.Claim, err)
	}
	r.mu.Lock()
	r.starting[n] = s
	r.mu.Unlock()
	r.spawn(func() { r.start(ctx, o, n, s) })
	return true
}

// reportAgain makes the runner resend the status of an order that is already in the journal. The plane offers
// such an order again only if it missed the previous report.
func (r *Runner) reportAgain(n Name) {
	r.Journal.Confirm(n, false)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.renewAt, n)
}

// refuse queues a report that says why an order cannot start. It returns true if the refusal is final, and
// false if the order is only postponed.
func (r *Runner) refuse(id string, claim int64, err error) bool {
	var why *NotStarted
	if !errors.As(err, &why) {
		why = &NotStarted{wire.OrderWaiting, wire.CodeSessionUnusable}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.answers = append(r.answers, answer{id, wire.OrderReport{State: why.State, Claim: claim, Code: why.Code}})
	return why.State != wire.OrderWaiting
}

// start runs an order in a new session. It writes the session ID to the journal before creating the session.
func (r *Runner) start(ctx context.Context, o *wire.Order, n Name, s start) {
	session, written := wire.NewSessionID(), false
	err := r.Sessions.Start(ctx, o, session, func() error {
		if code := r.Holds(); code != "" { // check again, because the preparation can take a long time
			return waits(code)
		}
		err := r.Journal.Start(o, s.workspaceDigest, session, s.fetched)
		written = err == nil
		return err
	})
	if err == nil || written && errors.Is(err, ErrUnclear) {
		r.Log.Info("an order started", "order", o.ID, "session", session)
		err = nil
	} else {
		if written {
			r.Journal.Abandon(n) // if this cannot write the journal, look() writes it later
		}
		r.refuse(o.ID, s.claim, err)
	}
	if ctx.Err() == nil {
		r.warn("did not start order "+o.ID, err)
	}
	r.mu.Lock()
	delete(r.starting, n)
	r.mu.Unlock()
	r.poke()
}
