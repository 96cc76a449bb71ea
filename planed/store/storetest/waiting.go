package storetest

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// wantAnnounced check-ins whether the answer to a check-in would announce an order.
func (r *rollout) wantAnnounced(b *Box, want bool) {
	r.Helper()
	should, err := r.s.ShouldAnnounceOrder(r.Context(), b.ID, r.now)
	if got := r.tell(b).HasOrders && should; err != nil || got != want {
		r.Fatalf("after %s, a check announces an order: %v, %v", r.now.Sub(Base), got, err)
	}
}

// wantPolls checks whether a claim gets nothing, and makes the machine ask again by itself.
func (r *rollout) wantPolls(b *Box, want bool) {
	r.Helper()
	offer := r.offer(b, order.Claim{MachineIdle: true})
	if offer.Order != nil || (offer.NextPollIn < time.Minute) != want {
		r.Fatalf("after %s, a claim gets %+v", r.now.Sub(Base), offer)
	}
}

func machineThatWaitsLongOnlyChecksIn(t *testing.T, f Fixture) { // R45
	r := newRollout(t, f, 4, wire.Pacing{Parallel: 1})
	b := r.boxes
	r.submit(0, b...)
	r.gets(b[0], "up")
	r.wantAnnounced(b[1], true)
	r.wantPolls(b[1], true)

	r.now = r.now.Add(order.SlotPollWindow)
	r.wantAnnounced(b[1], false)
	r.wantPolls(b[1], false)

	r.exits(b[0], "up", 0)
	r.wantAnnounced(b[1], true)
	r.gets(b[1], "up")
	r.wantAnnounced(b[2], false) // the first step was slow
	r.wantPolls(b[2], false)

	r.exits(b[1], "up", 0)
	r.gets(b[2], "up")
	r.wantAnnounced(b[3], true) // the second step was quick
	r.wantPolls(b[3], true)

	r.now = r.now.Add(order.Lease + time.Second)
	r.wantAnnounced(b[3], true) // the claim records that a machine is silent
}

func orderForLaterIsAnnouncedInItsLastMinute(t *testing.T, f Fixture) { // R45
	r := newRollout(t, f, 1, wire.Pacing{})
	b := r.boxes[0]
	r.single(b, "night", Owner, func(o *wire.OrderSubmission) { o.NotBefore.Time = Base.Add(time.Hour) })
	r.wantAnnounced(b, false)
	r.now = Base.Add(time.Hour - 30*time.Second)
	r.wantAnnounced(b, true)
	r.wantPolls(b, true)
	r.now = Base.Add(2 * time.Hour)
	r.wantAnnounced(b, true)
}

func orderOutsideItsWindowIsOutOfTheWay(t *testing.T, f Fixture) { // R45
	r := newRollout(t, f, 1, wire.Pacing{})
	b := r.boxes[0]
	window, _ := wire.ParseDailyWindow(Base.Add(5*time.Hour).UTC().Format("15:04-") + Base.Add(6*time.Hour).UTC().Format("15:04"))
	twoHoursEast := order.Claim{MachineIdle: true, LocalTimeShiftS: 2 * 3600}
	r.single(b, "night", Owner, func(o *wire.OrderSubmission) { o.Window = window })
	r.wantAnnounced(b, true) // the plane needs the machine's time of day
	r.single(b, "later", Owner, inTurn)
	if offer := r.offer(b, twoHoursEast); offer.Order == nil || offer.Order.ID != "later" {
		t.Fatalf("outside the window, a claim gets %+v", offer)
	}

	r.exits(b, "later", 0)
	r.waits(b, "night", wire.OrderOutsideWindow)
	for _, step := range []struct {
		hours time.Duration
		open  bool
	}{{2, false}, {3, true}, {4, false}, {5, false}} {
		r.now = Base.Add(step.hours * time.Hour)
		r.wantAnnounced(b, step.open)
	}

	r.gets(b, "night") // the machine has moved to UTC
}

func blockedMachineOnlyChecksIn(t *testing.T, f Fixture) { // R43, R45
	r := newRollout(t, f, 1, wire.Pacing{})
	b := r.boxes[0]
	r.single(b, "plain", Owner, nil)
	r.wantAnnounced(b, true)
	r.offer(b, order.Claim{MachineIdle: true, HoldReason: "disk_floor"})
	r.wantAnnounced(b, false)
	r.single(b, "repair", Owner, func(o *wire.OrderSubmission) { o.Repair = true })
	r.wantAnnounced(b, true)
}

func machineWithOwnIntervalNeverPolls(t *testing.T, f Fixture) { // R45
	r := newRollout(t, f, 2, wire.Pacing{Canary: 1})
	b := r.boxes[1]
	change := store.LabelChange{Set: map[string]string{naming.CheckInIntervalLabel: "10m"}}
	mustEdit(t, r.s, b.ID, store.MachineChange{Label: &change})
	r.tell(b)
	r.submit(0, r.boxes...)
	r.gets(r.boxes[0], "up")
	r.wantAnnounced(b, false)
	r.wantPolls(b, false)
	r.exits(r.boxes[0], "up", 0)
	r.wantAnnounced(b, true)
}
