package order

import (
	"fmt"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// at returns two clocks that agree.
func at(now time.Time) Clocks { return Clocks{now, now} }

func TestBothClocksJudgeOrder(t *testing.T) { // R37, R43
	const decades = 25 * 365 * 24 * time.Hour
	shifted := func(d time.Duration) func(*wire.Order) {
		return func(o *wire.Order) { o.SignedAt.Time, o.ExpiresAt.Time = o.SignedAt.Add(d), o.ExpiresAt.Add(d) }
	}
	expired, fromFuture := shifted(-2*time.Hour), shifted(2*time.Hour)
	due := func(o *wire.Order) { o.NotBefore = o.SignedAt }
	early := func(o *wire.Order) { o.NotBefore.Time = o.SignedAt.Add(30 * time.Minute) }
	window := func(from, to time.Duration) func(*wire.Order) {
		return func(o *wire.Order) {
			signed := o.SignedAt.UTC()
			o.Window = wire.DailyWindow(signed.Add(from).Format("15:04") + "-" + signed.Add(to).Format("15:04"))
		}
	}
	open, later := window(-10*time.Minute, 10*time.Minute), window(30*time.Minute, 50*time.Minute)
	expiredRepair := func(o *wire.Order) {
		expired(o)
		repair(o)
	}

	for name, c := range map[string]struct {
		machine, plane time.Duration // how far each clock is ahead
		ordersOnly     bool
		keyEndsIn      time.Duration
		order          func(*wire.Order) // it lasts an hour
		want           string
	}{
		"drift behind":                    {machine: -90 * time.Second, order: ordinary, want: "running"},
		"drift ahead":                     {machine: 90 * time.Second, order: ordinary, want: "running"},
		"decades behind":                  {machine: -decades, order: ordinary, want: "running"},
		"expired only at the machine":     {machine: 2 * time.Hour, order: ordinary, want: "waiting clock_skew"},
		"expired only at the plane":       {machine: -decades, order: expired, want: "refused expired"},
		"plane prolongs the order":        {plane: -2 * time.Hour, order: expired, want: "waiting clock_skew"},
		"plane hurries the order":         {plane: 40 * time.Minute, order: early, want: "waiting clock_skew"},
		"due only at the machine":         {machine: 40 * time.Minute, order: early, want: "waiting not_before"},
		"soon due at the machine":         {machine: -90 * time.Second, order: due, want: "waiting not_before"},
		"never due at the machine":        {machine: -decades, order: due, want: "waiting clock_skew"},
		"window open by both":             {machine: 5 * time.Minute, order: open, want: "running"},
		"window open only at the machine": {machine: 40 * time.Minute, order: later, want: "waiting clock_skew"},
		"window open only at the plane":   {plane: 40 * time.Minute, order: later, want: "waiting clock_skew"},
		"window soon open by both":        {machine: 31 * time.Minute, plane: 28 * time.Minute, order: later, want: "waiting outside_window"},
		"from the plane's future":         {machine: 2 * time.Hour, order: fromFuture, want: "refused signed_ahead"},
		"plane prolongs the key":          {plane: -30 * time.Minute, keyEndsIn: -time.Minute, order: ordinary, want: "waiting clock_skew"},
		"slow clock prolongs the key":     {machine: -decades, keyEndsIn: -time.Minute, order: ordinary, want: "refused signer_expired"},
		"key within its time":             {machine: -decades, keyEndsIn: time.Minute, order: ordinary, want: "running"},
		"repair with a fast clock":        {machine: decades, order: repair, want: "running"},
		"expired repair":                  {machine: -decades, order: expiredRepair, want: "refused expired"},
		"repair of a key for orders only": {machine: decades, ordersOnly: true, order: repair, want: "waiting clock_skew"},
	} {
		t.Run(name, func(t *testing.T) {
			onBench(t, func(b bench) {
				b.ahead, b.planeAhead = c.machine, c.plane
				b.signer.OrdersOnly = c.ordersOnly
				if c.keyEndsIn != 0 {
					b.signer.Limits = &wire.SignerLimits{ValidUntil: wire.Time{Time: b.now.Add(c.keyEndsIn)}}
				}
				b.expect(b.hand("a", c.order), "a "+c.want)
				if started := b.sessionOf("a") != nil; started != (c.want == "running") {
					t.Errorf("started is %t", started)
				}
			})
		})
	}
}

func TestOneWrongClockMakesJournalForgetNothing(t *testing.T) { // R38
	const year = 365 * 24 * time.Hour
	onBench(t, func(b bench) {
		b.hand("old", ordinary)
		b.sessionOf("old").state = wire.SessionExited
		b.awaitStable()

		for _, c := range []struct {
			machine, plane time.Duration
			forgets        bool
		}{{year, 0, false}, {0, year, false}, {year - 90*time.Second, year, true}} {
			b.ahead, b.planeAhead = c.machine, c.plane
			b.offer(wire.OrderOffer{})
			if _, known := b.r.Journal.Lookup(JournalKey{thisMachine, "old"}); known == c.forgets {
				t.Errorf("%+v: known is %t", c, known)
			}
		}
	})
}

func TestWrongClockHoldsNoStop(t *testing.T) { // R43
	for _, ahead := range []time.Duration{-365 * 24 * time.Hour, 365 * 24 * time.Hour} {
		onBench(t, func(b bench) {
			b.ahead = ahead
			b.expect(b.stop(b.signStop(thisMachine, "a")), "receipt a")
			if b.hand("a", repair); b.sessionOf("a") != nil {
				t.Errorf("with a clock that is %v ahead, the stopped order has started", ahead)
			}
		})
	}
}

func TestFullJournalTakesRepairs(t *testing.T) { // R43
	w := newWorld(t, 0)
	w.boot()
	j := w.r.Journal
	fill := func(entries int) {
		for i := len(j.orders); i < entries; i++ {
			j.orders[JournalKey{thisMachine, fmt.Sprint(i)}] = JournalEntry{State: wire.OrderDone}
		}
	}

	fix := w.newOrder("fix", time.Hour)
	fix.Repair = true
	fill(maxOrders + maxExtraRepairs - 1)
	if err := j.CheckCanStart(fix, at(w.now)); err != nil {
		t.Error(err)
	}

	fill(maxOrders + maxExtraRepairs)
	if got := code(j.CheckCanStart(fix, at(w.now))); got != wire.OrderJournalFull {
		t.Errorf("want a limit for repairs too, got %q", got)
	}
}
