package order

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// bench is a runner with a plane that knows batches. It exists only in a synctest bubble.
type bench struct {
	*world
	plane *recorder
}

func onBench(t *testing.T, test func(b bench)) {
	synctest.Test(t, func(t *testing.T) {
		w, p, _ := running(t)
		p.batches = true
		synctest.Wait()
		test(bench{w, p})
	})
}

// offer lets the plane answer the next claim with this offer. It returns the requests that follow.
func (b bench) offer(offer wire.OrderOffer) []string {
	b.plane.queue = append(b.plane.queue, offer)
	b.r.OnCheckIn(true)
	synctest.Wait()
	return b.plane.take()
}

// hand offers an order, after change() has set its options.
func (b bench) hand(id string, change func(*wire.Order)) []string {
	o := b.newOrder(id, time.Hour)
	change(o)
	text, err := o.TextToSign()
	if err != nil {
		b.Fatal(err)
	}
	return b.offer(wire.OrderOffer{OrderID: id, SealedOrder: b.signInBatch(text)})
}

func (b bench) stop(s wire.SealedStop) []string {
	return b.offer(wire.OrderOffer{Stops: []wire.SealedStop{s}})
}

func (b bench) sessionOf(id string) *session {
	for _, s := range b.sessions {
		if s.order == id {
			return s
		}
	}
	return nil
}

// awaitStable lets the runner notice what has happened to its sessions.
func (b bench) awaitStable() []string {
	b.r.OnSessionEnded()
	synctest.Wait()
	return b.plane.take()
}

func (b bench) expect(said []string, want ...string) {
	b.Helper()
	for _, request := range want {
		if !slices.Contains(said, request) {
			b.Errorf("no request %q in %q", request, said)
		}
	}
}

func ordinary(*wire.Order) {}
func alone(o *wire.Order)  { o.Alone = true }
func repair(o *wire.Order) { o.Repair = true }
func inTurn(o *wire.Order) { o.InTurn = true }

func TestRepairStartsBesideHungOrders(t *testing.T) {
	onBench(t, func(b bench) {
		b.hand("hung", alone)
		b.expect(b.hand("next", ordinary), "holds order_alone", "next waiting order_alone")
		b.expect(b.hand("fix", repair), "fix running")
	})

	onBench(t, func(b bench) {
		for _, id := range []string{"a", "b", "c", "d"} {
			b.hand(id, ordinary)
		}
		b.expect(b.hand("next", ordinary), "holds busy", "next waiting busy")
		b.expect(b.hand("fix", repair), "fix running")
	})
}

func TestRepairOverridesOnlySomeBlockers(t *testing.T) {
	for code, starts := range map[string]bool{"disk_floor": true, "memory_floor": true, "groups_changed": true,
		wire.CodeSessionUnusable: false, wire.CodeDraining: false} {
		onBench(t, func(b bench) {
			b.r.BlockerCode = func() string { return code }
			b.expect(b.hand("fix", repair), "holds "+code)
			if started := b.sessionOf("fix") != nil; started != starts {
				t.Errorf("%s: started is %t", code, started)
			}
		})
	}
}

func TestVendorBlockerLetsRepairsAndUpkeepPass(t *testing.T) {
	upkeep := func(o *wire.Order) { o.Argv = []wire.Exact{"/bin/sh", "-c", ":", wire.UpkeepScriptName} }
	for _, c := range []struct {
		name   string
		kind   func(*wire.Order)
		starts bool
	}{{"ordinary", ordinary, false}, {"repair", repair, true}, {"upkeep", upkeep, true}} {
		onBench(t, func(b bench) {
			b.r.BlockerCode = func() string { return "acme.license" }
			b.hand("a", c.kind)
			if started := b.sessionOf("a") != nil; started != c.starts {
				t.Errorf("%s: started is %t", c.name, started)
			}
		})
	}
}

func TestMachineAsksAgainWhenBlockerIsGone(t *testing.T) {
	onBench(t, func(b bench) {
		code := "disk_floor"
		b.r.BlockerCode = func() string { return code }
		b.offer(wire.OrderOffer{})
		if said := b.awaitStable(); said != nil {
			t.Errorf("nothing has changed, but it sends %q", said)
		}
		code = ""
		b.expect(b.awaitStable(), "claim have 0")
	})
}

func TestOrderWaitsForItsTurnAndItsTime(t *testing.T) {
	onBench(t, func(b bench) {
		b.expect(b.hand("later", func(o *wire.Order) { o.NotBefore.Time = b.now.Add(time.Minute) }), "later waiting not_before")
		b.expect(b.hand("monday", inTurn), "monday running")
		b.expect(b.hand("tuesday", inTurn), "tuesday waiting earlier_order")
	})
}

func TestStoppedOrderIsNoSuccess(t *testing.T) {
	onBench(t, func(b bench) {
		b.hand("a", alone)
		b.expect(b.stop(b.signStop(thisMachine, "a")), "receipt a")
		s := b.sessionOf("a")
		s.survivors = true
		b.expect(b.awaitStable(), "a running survivors")
		s.state = wire.SessionExited // with exit code 0
		b.expect(b.awaitStable(), "a done stopped 143")
	})
}

func TestStopNeedsSignatureForThisOrder(t *testing.T) { // R37
	onBench(t, func(b bench) {
		b.hand("a", ordinary)
		b.expect(b.stop(b.signStop(otherMachine, "a")), "receipt a wrong_machine")
		b.expect(b.stop(wire.SealedStop{OrderID: "a", Sealed: b.signStop(thisMachine, "b").Sealed}), "receipt a order_unreadable")
		b.now = b.now.Add(-40 * 24 * time.Hour)
		old := b.signStop(thisMachine, "a")
		b.now = b.now.Add(40 * 24 * time.Hour)
		b.expect(b.stop(old), "receipt a expired")

		unsigned := b.signStop(thisMachine, "a")
		clear(b.signed)
		b.expect(b.stop(unsigned), "receipt a signature_invalid")
		if b.sessionOf("a").cutOff != "" {
			t.Error("the order was ended")
		}
	})
}

func TestOrderThatWasStoppedFirstNeverStarts(t *testing.T) {
	onBench(t, func(b bench) {
		b.expect(b.stop(b.signStop(thisMachine, "a")), "a refused stopped", "receipt a")
		b.expect(b.hand("a", ordinary), "a refused stopped")
		j, _, err := Open(b.world)
		if err != nil || j.CheckCanStart(b.newOrder("a", time.Hour), at(b.now)) != errAlreadyJournaled || b.sessionOf("a") != nil {
			t.Errorf("the order can start after a restart (%v)", err)
		}
	})
}

// hangingStart prepares a session until the context ends.
type hangingStart struct{ *world }

func (hangingStart) Start(ctx context.Context, _ *wire.Order, _ string, _ func() error) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestStopEndsPreparation(t *testing.T) {
	onBench(t, func(b bench) {
		b.r.Sessions, b.r.spawn = hangingStart{b.world}, b.r.startsWG.Go
		b.hand("a", ordinary)
		b.expect(b.stop(b.signStop(thisMachine, "a")), "a refused stopped", "receipt a")
	})
}

func TestMachinePollsFastOnlyWhileAllowed(t *testing.T) {
	onBench(t, func(b bench) {
		b.plane.nextS = 0.001
		b.r.OnCheckIn(true)
		synctest.Sleep(9 * time.Second)
		if said := b.plane.take(); len(said) != 5 {
			t.Errorf("want a claim every two seconds, got %q", said)
		}

		b.plane.mu.Lock() // the runner wakes up by itself
		b.plane.nextS = 900
		b.plane.mu.Unlock()

		synctest.Sleep(24 * time.Hour)
		if said := b.plane.take(); len(said) != 1 {
			t.Errorf("an idle machine sends %q", said)
		}
	})
}

func TestPickUpReturnsSessionOfOrder(t *testing.T) {
	onBench(t, func(b bench) {
		b.r.OnCheckIn(false)
		synctest.Wait()
		b.plane.queue = []wire.OrderOffer{{OrderID: "a", SealedOrder: b.sign(b.newOrder("a", time.Hour))}}
		began := time.Now()
		session := b.r.ClaimNow(context.Background(), "a")
		missing := b.r.ClaimNow(context.Background(), "b")
		synctest.Wait()
		if b.sessions[session] == nil || missing != "" || time.Since(began) != 0 {
			t.Errorf("sessions %q and %q after %v", session, missing, time.Since(began))
		}
	})
}

func TestResultSaysWhetherShutdownIsPending(t *testing.T) {
	for pending, want := range map[bool]string{true: "a done 0 before a shutdown", false: "a done 0"} {
		onBench(t, func(b bench) {
			b.r.ShutdownPending = func() bool { return pending }
			b.expect(b.hand("a", ordinary), "a running")
			b.sessionOf("a").state = wire.SessionExited
			b.expect(b.awaitStable(), want)
		})
	}
}

func TestCanaryChecksInWhenPlaneAsks(t *testing.T) {
	onBench(t, func(b bench) {
		checkedIn := make(chan time.Time, 1)
		b.r.RequestCheckIn = func() { checkedIn <- time.Now() }
		b.plane.checkInS = 15
		b.hand("a", ordinary)
		b.sessionOf("a").state = wire.SessionExited
		b.awaitStable()
		ended := time.Now()
		if after := (<-checkedIn).Sub(ended); after != 15*time.Second {
			t.Errorf("the machine checks after %s", after)
		}
	})
}

func withPhases(o *wire.Order) { o.Phases = &wire.OrderPhases{WithinS: 1} }

func TestOnlyRepairsStartBesideOrderWithPhases(t *testing.T) { // R47
	onBench(t, func(b bench) {
		b.hand("change", withPhases)
		b.expect(b.hand("next", ordinary), "holds order_alone", "next waiting order_alone")
		b.expect(b.hand("fix", repair), "fix running")
	})
}

func TestOrderStartsOnlyInWindowOfMachinesZone(t *testing.T) { // R37
	onBench(t, func(b bench) { // at midnight UTC
		b.r.Zone = func() *time.Location { return time.FixedZone("", 9*60*60) }
		b.expect(b.hand("night", func(o *wire.Order) { o.Window = "23:00-01:00" }), "night waiting "+wire.OrderOutsideWindow)
		b.expect(b.hand("morning", func(o *wire.Order) { o.Window = "08:00-10:00" }), "morning running")
	})
}

// A session tells a second request, which also ends the undo, from a repeated one by its time.
func TestStopDeliveredTwiceKeepsItsTime(t *testing.T) { // R43
	onBench(t, func(b bench) {
		b.hand("a", ordinary)
		stop, signedAt := b.signStop(thisMachine, "a"), b.now
		for range 2 {
			b.now = b.now.Add(time.Second)
			b.expect(b.stop(stop), "receipt a")
			if got := b.sessionOf("a").stoppedAt; !got.Equal(signedAt) {
				t.Errorf("the session got a request from %s, want %s", got, signedAt)
			}
		}
	})
}
