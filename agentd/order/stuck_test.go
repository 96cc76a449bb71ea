package order

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/order"
)

// obstacle is what happens to an order between its claim and its start, every time that the machine gets it.
type obstacle string

const (
	noObstacle      obstacle = "nothing"
	waitsUntilStop  obstacle = "a wait that a stop ends"
	waitsForever    obstacle = "a wait that never ends"
	alwaysGivenBack obstacle = "a refusal for now"
)

// stuckWorld adds obstacles to a world, and stops to its honest plane. A start that waits is a suspended coroutine, so
// schedules remain deterministic.
type stuckWorld struct {
	*honestPlane
	obstacles map[string]obstacle // by order ID
	stops     map[string]wire.SealedStop
	suspend   func(struct{}) bool // of the start that is running
	waiting   []waitingStart
}

type waitingStart struct {
	runner  *Runner
	resume  func() (struct{}, bool)
	discard func()
}

func (s *stuckWorld) spawn(start func()) {
	resume, discard := iter.Pull(func(suspend func(struct{}) bool) {
		s.suspend = suspend
		start()
	})
	if _, waits := resume(); waits {
		s.waiting = append(s.waiting, waitingStart{s.r, resume, discard})
	}
}

// resumeStarts lets each waiting start see whether its wait is over. The starts of an earlier agentd have died with it.
func (s *stuckWorld) resumeStarts() {
	s.waiting = slices.DeleteFunc(s.waiting, func(start waitingStart) bool {
		if start.runner != s.r {
			start.discard()
			return true
		}
		_, waits := start.resume()
		return !waits
	})
}

func (s *stuckWorld) Start(ctx context.Context, o *wire.Order, id string, begin func() error) error {
	suspend := s.suspend
	switch in := s.obstacles[o.ID]; in {
	case alwaysGivenBack:
		return waitingError(wire.OrderJournalFull)
	case waitsUntilStop, waitsForever:
		s.note("order %s meets %s", o.ID, in)
		for (in == waitsForever || ctx.Err() == nil) && suspend(struct{}{}) {
		}
		return errors.Join(ctx.Err(), errors.New("the wait was given up"))
	}
	return s.world.Start(ctx, o, id, begin)
}

// ClaimOrder follows kvstore.Core.claimOrder.
func (s *stuckWorld) ClaimOrder(_ context.Context, c wire.OrderClaim) (*wire.OrderOffer, error) {
	offer := wire.OrderOffer{SupportsBatches: true}
	err := s.send(func() {
		for _, receipt := range c.StopReceipts {
			s.find(receipt.OrderID).RecordStopReceipt(receipt, s.now)
		}

		for _, o := range s.orders {
			switch {
			case o.Ended(), o.Extra.StopStatus == "":
			case o.State != wire.OrderRunning && !slices.Contains(c.HaveClaimedOrders, o.ID):
				o.EndAsCancelled(wire.OrderStopped, "plane", s.now)
			case o.Extra.StopStatus == wire.StopSent:
				offer.Stops = append(offer.Stops, s.stops[o.ID])
			}
		}

		queue := s.queue()
		if i := order.NextToDeliver(queue, order.ClaimOf(&c), s.now); i >= 0 {
			o := s.find(queue[i].ID)
			o.MarkClaimed(s.now)
			s.note("the plane hands out %s beside %d stops", o.ID, len(offer.Stops))
			offer.OrderID, offer.ClaimNumber, offer.SealedOrder = o.ID, o.TotalClaims, s.sealed[o.ID]
			offer.MoreWaiting = true
		}
	})
	return &offer, err
}

// checkIn lets more time pass than the plane waits before it offers an order again.
func (s *stuckWorld) checkIn() {
	s.now = s.now.Add(45 * time.Second)
	s.r.Sessions, s.r.spawn = s, s.spawn // a crash replaces the runner
	s.resumeStarts()
	s.world.checkIn()
}

func (s *stuckWorld) add(id string, in obstacle, change func(*wire.Order)) {
	o := s.newOrder(id, wire.MaxOrderLifetime)
	change(o)
	s.note("submit %s with %s: alone %t, in turn %t, repair %t", id, in, o.Alone, o.InTurn, o.Repair)

	submission := &wire.OrderSubmission{MachineID: thisMachine, ID: id, ExpiresAt: wire.Time(o.ExpiresAt),
		Alone: o.Alone, InTurn: o.InTurn, Repair: o.Repair, IsRelay: o.Relay != nil}
	if o.Workspace != "" {
		submission.WorkspaceDigest = s.r.Gate.AudienceKey.WorkspaceDigest(o)
	}
	s.orders = append(s.orders, order.New(submission, person, "dana", s.now))
	s.sealed[id] = s.sign(o)
	s.obstacles[id] = in
}

func (s *stuckWorld) addRandomOrder() {
	in := []obstacle{noObstacle, waitsUntilStop, waitsForever, alwaysGivenBack}[s.rng.IntN(4)]
	s.add(fmt.Sprint("order-", len(s.orders)), in, func(o *wire.Order) {
		switch s.rng.IntN(5) {
		case 0:
			o.Alone = true
		case 1:
			o.InTurn = true
		case 2:
			o.Workspace = "site"
		case 3:
			o.Repair = true
		}
	})
}

func (s *stuckWorld) cancelRunning(o *order.Order) {
	s.note("cancel %s, which is %s", o.ID, o.State)
	if !o.IsClaimedOrRunning() {
		o.Cancel(person, "", false, s.now) // fails if the order has ended
		return
	}
	o.RecordStopRequest(person, s.now)
	s.stops[o.ID] = s.signStop(thisMachine, o.ID)
}

func (s *stuckWorld) hasStarted(id string) bool {
	return s.runs[run{id, s.r.Gate.AudienceKey.EncryptionKey}] > 0
}

// Each random run leaves orders that wait forever, that the machine keeps giving back, or whose stops have no receipt.
// Then the network and agentd work again, but these orders remain.
func TestRepairAndRelayPassStuckOrders(t *testing.T) { // R43, R50
	tier.Sequential(t)
	for i := range *schedules {
		w := newWorld(t, uint64(*firstSeed+i))
		s := &stuckWorld{honestPlane: &honestPlane{world: w, sealed: map[string][]byte{}},
			obstacles: map[string]obstacle{}, stops: map[string]wire.SealedStop{}}
		w.plane = s
		w.boot()

		s.addRandomOrder()
		for range 5 + w.rng.IntN(30) {
			switch w.rng.IntN(10) {
			case 0, 1, 2:
				s.addRandomOrder()
			case 3, 4:
				s.cancelRunning(s.orders[w.rng.IntN(len(s.orders))])
			case 5:
				w.endSessions(50)
			case 6:
				w.crashIn = 1 + w.rng.IntN(30)
			default:
				s.checkIn()
			}
		}

		w.note("everything else works again")
		w.crashIn, w.reliable, s.works = 0, true, true
		s.add("repair", noObstacle, func(o *wire.Order) { o.Repair = true })
		s.add("relay", noObstacle, relayUntil(w.now.Add(time.Hour)))
		for range s.orders { // at worst, each earlier order is given back once, which costs a check-in
			s.checkIn()
		}

		if !s.hasStarted("relay") {
			w.fail("schedule %d: the relay has not started", *firstSeed+i)
		}
		if !s.hasStarted("repair") && w.r.workload().repairCount < maxRepairs {
			w.fail("schedule %d: the repair has not started", *firstSeed+i)
		}
		for _, o := range s.orders {
			if o.Extra.StopStatus != "" && s.obstacles[o.ID] == waitsUntilStop && !o.Ended() {
				w.fail("schedule %d: %s is still %s after its stop", *firstSeed+i, o.ID, o.State)
			}
		}

		w.r = nil
		s.resumeStarts()
	}
}
