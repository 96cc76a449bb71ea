package order

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// recorder is a plane that records the requests and hands out the orders in the queue.
type recorder struct {
	mu    sync.Mutex
	queue []wire.OrderOffer
	said  []string
	fails bool
	// If "batches" is true, the plane records what holds the orders, the receipts and the codes, and offers orders despite a hold.
	batches  bool
	nextS    float64
	checkInS float64 // the answer to a result
}

func (p *recorder) note(format string, args ...any) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.said = append(p.said, fmt.Sprintf(format, args...))
	if p.fails {
		return errNetwork
	}
	return nil
}

func (p *recorder) take() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	said := p.said
	p.said = nil
	return said
}

func (p *recorder) ClaimOrder(_ context.Context, c wire.OrderClaim) (*wire.OrderOffer, error) {
	if err := p.note("claim have %d", len(c.HaveClaimedOrders)); err != nil {
		return nil, err
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	if p.batches && c.HoldReason != "" {
		p.said = append(p.said, "holds "+c.HoldReason)
	}

	for _, receipt := range c.StopReceipts {
		p.said = append(p.said, strings.TrimSpace("receipt "+receipt.OrderID+" "+receipt.RefusedReason))
	}

	if len(p.queue) == 0 || (!p.batches && c.HoldReason != "") {
		return &wire.OrderOffer{NextClaimS: cmp.Or(p.nextS, 900), SupportsBatches: p.batches}, nil
	}

	offer := p.queue[0]
	p.queue = p.queue[1:]
	offer.MoreWaiting, offer.SupportsBatches = len(p.queue) > 0, p.batches
	return &offer, nil
}

func (p *recorder) RenewOrder(_ context.Context, id string) (*wire.OrderLease, error) {
	return &wire.OrderLease{LeaseS: 300}, p.note("renew %s", id)
}

func (p *recorder) ReportOrder(_ context.Context, id string, r wire.OrderReport) (*wire.OrderLease, error) {
	text := id + " " + r.State
	if p.batches && r.Code != "" {
		text += " " + r.Code
	}
	if p.batches && r.ExitCode != nil {
		text += fmt.Sprint(" ", *r.ExitCode)
	}
	if r.ShutdownPending {
		text += " before a shutdown"
	}
	return &wire.OrderLease{LeaseS: 300, CheckInAfterS: p.checkInS}, p.note("%s", text)
}

// running starts a Runner. The caller must be in a synctest bubble. The returned function hands(ID…) adds new orders
// with these IDs to the plane's queue.
func running(t *testing.T) (w *world, p *recorder, hands func(ids ...string)) {
	w, p = newWorld(t, 0), &recorder{}
	w.rng = nil // nothing fails by chance
	w.now = time.Now()
	w.boot()
	w.r.Dial = func() (PlaneClient, error) { return p, nil }
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})

	go func() {
		defer close(done)
		w.r.Run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})

	return w, p, func(ids ...string) {
		for _, id := range ids {
			p.queue = append(p.queue, wire.OrderOffer{OrderID: id, SealedOrder: w.sign(w.newOrder(id, time.Hour))})
		}
	}
}

func TestRunnerRunsFourOrdersAtOnce(t *testing.T) { // R38
	synctest.Test(t, func(t *testing.T) {
		w, p, hands := running(t)
		hands("a", "b", "c", "d", "e")
		synctest.Wait()
		if said := p.take(); said != nil {
			t.Errorf("before an accepted check, it sends %q", said)
		}

		w.r.OnCheckIn(true)
		synctest.Wait()
		if got := p.take(); len(w.sessions) != 4 || !slices.Contains(got, "claim have 3") {
			t.Fatalf("%d sessions run; requests: %q", len(w.sessions), got)
		}

		for _, s := range w.sessions {
			if s.order == "a" {
				s.state = wire.SessionExited
			}
		}

		w.r.wakeUp()
		synctest.Wait()
		if got := p.take(); len(w.sessions) != 5 || !slices.Contains(got, "a done") || !slices.Contains(got, "e running") {
			t.Errorf("%d sessions have run; requests: %q", len(w.sessions), got)
		}
	})
}

// The runner holds Runner.mu and Journal.mu while it writes to the journal, which can take a long time. OnCheckIn and
// PauseUntilCheckIn must not wait for these locks.
func TestCheckInDoesNotWaitForJournal(t *testing.T) { // R17
	w := newWorld(t, 0)
	w.boot()
	w.r.mu.Lock()
	w.r.Journal.mu.Lock()
	w.r.OnCheckIn(true)
	w.r.PauseUntilCheckIn()
}

func TestRunnerRenewsClaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, p, hands := running(t)
		hands("a")
		w.r.OnCheckIn(true)
		synctest.Sleep(101 * time.Second)
		if got := p.take(); !slices.Equal(got[len(got)-1:], []string{"renew a"}) {
			t.Errorf(`requests: got %q, want "renew a" last`, got)
		}
	})
}

func TestRunnerReportsAgainAfterNextCheckIn(t *testing.T) { // R19, R38
	synctest.Test(t, func(t *testing.T) {
		w, p, hands := running(t)
		hands("a")
		w.r.OnCheckIn(true)
		synctest.Wait()
		p.take()
		p.fails = true
		for _, s := range w.sessions {
			s.state = wire.SessionExited
		}

		w.r.wakeUp()
		synctest.Sleep(time.Hour)
		if got := p.take(); !slices.Equal(got, []string{"a done"}) {
			t.Errorf("while the plane does not answer: %q", got)
		}

		p.fails = false
		w.r.OnCheckIn(false)
		synctest.Wait()
		if got := p.take(); len(got) == 0 || got[0] != "a done" {
			t.Errorf("after the next check: %q", got)
		}

		w.r.OnCheckIn(false)
		synctest.Wait()
		if got := p.take(); slices.Contains(got, "a done") {
			t.Errorf("a confirmed order is reported again: %q", got)
		}
	})
}

// slowReports is a plane that calls during() while it answers a report.
type slowReports struct {
	*recorder
	during func()
}

func (p slowReports) ReportOrder(ctx context.Context, id string, r wire.OrderReport) (*wire.OrderLease, error) {
	p.during()
	return p.recorder.ReportOrder(ctx, id, r)
}

// noWorkspace starts no session.
type noWorkspace struct{ Sessions }

func (noWorkspace) Start(context.Context, *wire.Order, string, func() error) error {
	return refusedError(wire.OrderWorkspaceMissing)
}

func TestFailedStartIsReportedBeforeNextClaim(t *testing.T) { // R38
	w, p := newWorld(t, 0), &recorder{}
	w.rng = nil
	w.boot()
	for _, id := range []string{"a", "b", "c"} {
		p.queue = append(p.queue, wire.OrderOffer{OrderID: id, SealedOrder: w.sign(w.newOrder(id, time.Hour))})
	}

	// Every start of an order fails. To control when it fails, the test delays each start until the next start begins
	// or the runner sends a report.
	pending := func() {}
	w.r.spawn = func(start func()) { pending(); pending = sync.OnceFunc(start) }
	w.r.Sessions = noWorkspace{w}
	w.r.OnCheckIn(true)
	if err := w.r.reportAndClaim(t.Context(), slowReports{p, func() { pending() }}); err != nil {
		t.Fatal(err)
	}

	want := []string{"claim have 0", "claim have 1", "a refused", "b refused", "claim have 0"}
	if got := p.take(); !slices.Equal(got, want) {
		t.Errorf("the requests are %q, want %q", got, want)
	}
}

// slowStart needs two hours to prepare a session.
type slowStart struct{ *world }

func (s slowStart) Start(ctx context.Context, o *wire.Order, id string, begin func() error) error {
	s.now = s.now.Add(2 * time.Hour)
	return s.world.Start(ctx, o, id, begin)
}

func TestOrderFetchedInTimeStartsAfterLongPreparation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, p, hands := running(t)
		synctest.Wait()
		w.r.Sessions = slowStart{w}
		hands("a") // expires in an hour
		w.r.OnCheckIn(true)
		synctest.Wait()
		if said := p.take(); !slices.Contains(said, "a running") {
			t.Errorf("requests: %q", said)
		}
	})
}
