package storetest

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// pacedBox is what the pacing model knows about one machine and its current order.
type pacedBox struct {
	*Box
	order       string
	state       string    // the state that the order must have
	has         bool      // the machine has received the order
	confirmedAt time.Time // when the plane last heard that
	retryAt     time.Time
	excused     bool
	stop        bool // a person has sent a stop
}

// pacingModel applies the text of wire.Pacing to one batch. It shares no code with package order.
type pacingModel struct {
	ctx               context.Context
	s                 store.Store
	id                string
	pacing            wire.Pacing
	boxes             []*pacedBox
	now               time.Time
	round             int
	succeeded, failed int
	closed            string
}

func (m *pacingModel) silent(b *pacedBox) bool {
	return b.state == wire.OrderClaimed && m.now.Sub(b.confirmedAt) > order.Lease
}

// open reports whether the plane may hand out one more order.
func (m *pacingModel) open() bool {
	running, failures := 0, m.failed
	for _, b := range m.boxes {
		switch {
		case b.state != wire.OrderClaimed:
		case !m.silent(b):
			running++
		case !b.excused:
			failures++
		}
	}

	p := m.pacing
	slots := p.Parallel
	if slots == 0 {
		slots = max(p.Canary, p.MaxFailed+m.succeeded) - failures
	}

	hasCanarySlot := failures == 0 && m.succeeded+running < p.Canary
	canaries := m.succeeded >= p.Canary || hasCanarySlot
	hasSlot := running < slots && canaries
	isBelowFailureLimit := p.MaxFailed == 0 || failures < p.MaxFailed
	return m.closed == "" && hasSlot && isBelowFailureLimit
}

func (m *pacingModel) close(state string) {
	if m.closed == "" {
		m.closed = state
	}
	for _, b := range m.boxes {
		if b.state == wire.OrderWaiting {
			b.state = wire.OrderCancelled
		}
	}
}

func (m *pacingModel) submit(t *rapid.T, boxes []*pacedBox) {
	sub := &wire.BatchSubmission{BatchID: m.id, Pacing: m.pacing, Size: len(m.boxes), RetryRound: m.round}
	for _, b := range boxes {
		*b = pacedBox{Box: b.Box, order: fmt.Sprint(m.id, ".", m.round), state: wire.OrderWaiting}
		o := orderFor(b.Box, b.order)
		o.ExpiresAt.Time = m.now.Add(wire.MaxOrderLifetime)
		sub.Orders = append(sub.Orders, o)
	}
	results, err := m.s.SubmitBatch(m.ctx, sub, Owner, m.now)
	if err != nil || slices.ContainsFunc(results, func(r store.OrderResult) bool { return r.Err != nil }) {
		t.Fatal(results, err)
	}
}

// claim asks for an order and acknowledges a stop. If "lost" is true, the answer does not reach the machine.
func (m *pacingModel) claim(t *rapid.T, b *pacedBox, lost bool) {
	c := order.Claim{MachineIdle: !b.has}
	if b.has {
		c.HeldOrderIDs = []string{b.order}
	}

	if b.state == wire.OrderClaimed && !b.has {
		switch {
		case m.closed != "" || b.stop:
			b.state = wire.OrderCancelled
		case m.silent(b):
			b.state, b.excused = wire.OrderWaiting, false
		}
	}

	isRedelivered := b.state == wire.OrderClaimed && !b.has
	isDue := b.state == wire.OrderWaiting && m.open() && !m.now.Before(b.retryAt)
	want := isRedelivered || isDue
	offer, err := m.s.ClaimOrder(m.ctx, b.request(m.now), c)
	if err != nil || (offer.Order != nil) != want {
		t.Fatalf("the machine gets an order: %v, want %v: %v", offer.Order != nil, want, err)
	}

	if want {
		b.state = wire.OrderClaimed
		b.confirmedAt, b.has = m.now, !lost
	}

	for _, stop := range offer.Stops {
		digest := sha256.Sum256(stop.Sealed)
		c.StopReceipts = append(c.StopReceipts, wire.StopReceipt{OrderID: stop.OrderID, SealedStopDigest: hex.EncodeToString(digest[:])})
		if again, err := m.s.ClaimOrder(m.ctx, b.request(m.now), c); err != nil || len(again.Stops) > 0 || !b.stop {
			t.Fatal("a stop that was acknowledged or never sent is offered:", again.Stops, err)
		}
	}
}

func (m *pacingModel) report(t *rapid.T, b *pacedBox, r *wire.OrderReport) {
	for range 2 { // the first answer is lost
		if _, err := m.s.ApplyOrderReport(m.ctx, b.request(m.now), b.order, r); err != nil {
			t.Fatal(err)
		}
	}
	b.confirmedAt = m.now
}

func (m *pacingModel) exit(t *rapid.T, b *pacedBox, code int) {
	m.report(t, b, &wire.OrderReport{State: wire.OrderDone, ExitCode: &code})
	b.state, b.has = wire.OrderDone, false
	switch {
	case b.excused:
	case code == 0:
		m.succeeded++
	default:
		m.failed++
		reachedLimit := m.pacing.MaxFailed > 0 && m.failed >= m.pacing.MaxFailed
		if m.succeeded < m.pacing.Canary || reachedLimit {
			m.close(wire.BatchFailed)
		}
	}
}

func (m *pacingModel) giveBack(t *rapid.T, b *pacedBox) {
	m.report(t, b, &wire.OrderReport{State: wire.OrderWaiting, Code: "disk_floor"})
	b.state = wire.OrderWaiting
	b.has, b.excused = false, false
	b.retryAt = m.now.Add(30 * time.Second)
	if m.closed != "" || b.stop {
		b.state = wire.OrderCancelled
	}
}

func (m *pacingModel) stop(t *rapid.T, b *pacedBox) {
	if _, err := m.s.StopOrders(m.ctx, []wire.SealedStop{{MachineID: b.ID, OrderID: b.order, Sealed: []byte("stop")}}, Owner, m.now); err != nil {
		t.Fatal(err)
	}
	b.stop = b.stop || b.state == wire.OrderClaimed
	if b.state == wire.OrderWaiting {
		b.state = wire.OrderCancelled
	}
}

func (m *pacingModel) unfinished() bool {
	return slices.ContainsFunc(m.boxes, func(b *pacedBox) bool { return !wire.IsEndedOrderState(b.state) })
}

func (m *pacingModel) cancel(t *rapid.T) {
	if _, err := m.s.CancelBatch(m.ctx, "dana", m.id, Owner, m.now); err != nil {
		t.Fatal(err)
	}
	if m.unfinished() {
		m.close(wire.BatchCancelled)
	}
}

func (m *pacingModel) retry(t *rapid.T) {
	ended := slices.DeleteFunc(slices.Clone(m.boxes), func(b *pacedBox) bool { return !wire.IsEndedOrderState(b.state) })
	if len(ended) == 0 {
		return
	}
	m.round++
	m.closed = ""
	m.succeeded, m.failed = 0, 0
	for _, b := range m.boxes {
		b.excused = b.excused || m.silent(b)
	}
	m.submit(t, ended)
}

// step lets one thing happen. A machine that has its order does something with it, and any other one asks for it.
func (m *pacingModel) step(t *rapid.T) {
	b := m.boxes[rapid.IntRange(0, len(m.boxes)-1).Draw(t, "machine")]
	switch what := rapid.SampledFrom(pacingSteps).Draw(t, "step"); {
	case what == "wait":
		m.now = m.now.Add(3 * time.Minute)
	case what == "stop":
		m.stop(t, b)
	case what == "cancel":
		m.cancel(t)
	case what == "retry":
		m.retry(t)
	case what == "claim" || !b.has:
		m.claim(t, b, what == "lose")
	case what == "succeed":
		m.exit(t, b, 0)
	case what == "fail":
		m.exit(t, b, 1)
	case what == "renew":
		m.report(t, b, nil)
	default:
		m.giveBack(t, b)
	}
}

var pacingSteps = []string{"claim", "succeed", "wait", "fail", "claim", "renew", "wait", "lose", "retry", "succeed", "stop", "cancel"}

// compare checks the state of every current order, and that the batch counts each one.
func (m *pacingModel) compare(t *rapid.T) {
	orders, _, err := m.s.Orders(m.ctx, store.OrderFilter{Batch: m.id, Limit: 99, Now: m.now}, Owner)
	if err != nil || len(orders) != len(m.boxes) {
		t.Fatalf("the batch has %d orders: %v", len(orders), err)
	}

	for _, o := range orders {
		i := slices.IndexFunc(m.boxes, func(b *pacedBox) bool { return b.ID == o.Machine })
		if b := m.boxes[i]; o.ID != b.order || o.State != b.state {
			t.Fatalf("machine %d: %s is %s, want %s %s", i, o.ID, o.State, b.order, b.state)
		}
	}

	got, err := m.s.Batch(m.ctx, "dana", m.id, Owner, m.now)
	closed := got.State == wire.BatchFailed || got.State == wire.BatchCancelled
	if err != nil || got.Counts.All != len(m.boxes) || ((closed || m.closed != "") && got.State != m.closed) || (got.EndedAt == nil) != m.unfinished() {
		t.Fatalf("the batch is %+v, and the model has closed it as %q: %v", got, m.closed, err)
	}
}

// pacingMatchesModel runs random schedules of claims, results, lost answers, silence, stops, cancels and retries. A
// machine gets its order exactly if the model allows it, and in the end every order has ended.
func pacingMatchesModel(t *testing.T, f Fixture) {
	r := newRollout(t, f, 0, wire.Pacing{})
	runs := 0
	rapid.Check(t, func(rt *rapid.T) {
		runs++
		m := &pacingModel{ctx: t.Context(), s: r.s, id: fmt.Sprint("b", runs), now: Base}
		m.pacing.Canary = rapid.IntRange(0, 2).Draw(rt, "canary")
		m.pacing.Parallel = rapid.IntRange(0, 3).Draw(rt, "parallel")
		m.pacing.MaxFailed = rapid.IntRange(max(0, 1-m.pacing.Parallel), 2).Draw(rt, "max failed")
		for range 4 {
			m.boxes = append(m.boxes, &pacedBox{Box: newBox(t, r.s, Owner)})
			r.tell(m.boxes[len(m.boxes)-1].Box)
		}

		m.submit(rt, m.boxes)
		for range 30 {
			m.step(rt)
		}

		m.compare(rt)
		m.now = m.now.Add(time.Minute)
		for i := 0; i < 5*len(m.boxes) && m.unfinished(); i++ {
			b := m.boxes[i%len(m.boxes)]
			m.claim(rt, b, false)
			if b.has {
				m.exit(rt, b, 0)
			}
		}

		m.compare(rt)
		if m.unfinished() {
			rt.Fatal("an order never ends")
		}
	})

	clean(t, r.s)
}
