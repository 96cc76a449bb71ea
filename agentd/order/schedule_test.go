package order

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"math/rand/v2"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
)

var (
	schedules = flag.Int("schedules", 1000, "the number of random schedules of each model test")
	firstSeed = flag.Int("first-schedule", 0, "the seed of the first schedule")
)

var errNetwork = errors.New("no answer")

// rejection is the error for an order that the plane does not know.
type rejection struct{}

func (rejection) Error() string     { return "unknown order" }
func (rejection) IsPermanent() bool { return true }

// honestPlane is a plane that follows the rules of package planed/order. The network between it and the
// machine loses some requests and answers, and delivers some requests much later.
type honestPlane struct {
	*world
	orders []*order.Order
	sealed map[string][]byte
	late   []func()
	works  bool // the network delivers everything at once
}

func (p *honestPlane) find(id string) *order.Order {
	for _, o := range p.orders {
		if o.ID == id {
			return o
		}
	}
	return nil
}

// queue returns the orders that have not ended.
func (p *honestPlane) queue() (queue []order.QueueEntry) {
	for _, o := range p.orders {
		if o.StateAt(p.now) == wire.OrderExpired && !o.Ended() {
			o.Expire(p.now)
		}
		if !o.Ended() {
			queue = append(queue, o.QueueEntry())
		}
	}
	return queue
}

func (p *honestPlane) checkedIn() bool { return order.MayHaveOrderToAnnounce(p.queue()) }

// send delivers a request, delays it, or loses it or its answer.
func (p *honestPlane) send(request func()) error {
	p.op()
	outcome := p.rng.IntN(20)
	switch {
	case p.works:
	case outcome == 0:
		return errNetwork
	case outcome == 1:
		p.late = append(p.late, request)
		return errNetwork
	}

	request()
	p.op()
	if !p.works && outcome == 2 {
		return errNetwork
	}

	return nil
}

func (p *honestPlane) ClaimOrder(_ context.Context, c wire.OrderClaim) (*wire.OrderOffer, error) {
	var offer wire.OrderOffer
	err := p.send(func() {
		queue := p.queue()
		i := order.NextToDeliver(queue, order.ClaimOf(&c), p.now)
		if i < 0 {
			return
		}
		o := p.find(queue[i].ID)
		o.MarkClaimed(p.now)
		p.note("the plane hands out %s", o.ID)
		offer = wire.OrderOffer{OrderID: o.ID, ClaimNumber: o.TotalClaims, SealedOrder: p.sealed[o.ID], MoreWaiting: true}
	})

	return &offer, err
}

func (p *honestPlane) RenewOrder(context.Context, string) (*wire.OrderLease, error) {
	return &wire.OrderLease{LeaseS: 300}, p.send(func() {})
}

func (p *honestPlane) ReportOrder(_ context.Context, id string, r wire.OrderReport) (*wire.OrderLease, error) {
	return &wire.OrderLease{LeaseS: 300}, p.send(func() {
		changed, _ := p.find(id).ApplyReport(&r, p.now)
		p.note("the plane hears that %s is %s %s; changed: %t", id, r.State, r.Code, changed)
	})
}

// submit signs an order and submits it. If the plane already has an order with this ID, it ignores the
// new one.
func (p *honestPlane) submit(id string) {
	o := p.newOrder(id, time.Duration(1+p.rng.IntN(40))*6*time.Hour)
	workspaceDigest := ""
	switch p.rng.IntN(6) {
	case 0:
		o.Alone = true
	case 1, 2:
		o.Workspace = "site"
		workspaceDigest = p.r.Gate.AudienceKey.WorkspaceDigest(o)
	}

	sealed := p.sign(o)
	if p.find(id) != nil {
		return
	}

	p.note("submit %s, alone %t, workspace %q, expires %v", id, o.Alone, o.Workspace, o.ExpiresAt)
	s := &wire.OrderSubmission{MachineID: thisMachine, ID: id, Alone: o.Alone, WorkspaceDigest: workspaceDigest, ExpiresAt: wire.Time(o.ExpiresAt)}
	p.orders, p.sealed[id] = append(p.orders, order.New(s, person, "dana", p.now)), sealed
}

var person = machine.Requester{AuditActor: "person:dana", Person: "dana"}

func newWorld(t testing.TB, seed uint64) *world {
	return &world{TB: t, rng: rand.New(rand.NewPCG(seed, 0)), now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
		sessions: map[string]*session{}, runs: map[run]int{}, signed: map[string]bool{}, stopSigned: map[string]bool{}}
}

// Each random run loses requests and answers, crashes agentd between any two operations, fills the disk and sets the
// machine's clock to a wrong time. At the end, everything works again. Then the machine and the plane must agree on
// how each order ended.
func TestEveryOrderEndsInOneState(t *testing.T) { // R38
	tier.Sequential(t)
	for i := range *schedules {
		w := newWorld(t, uint64(*firstSeed+i))
		p := &honestPlane{world: w, sealed: map[string][]byte{}}
		w.plane = p
		w.boot()

		for range 10 + w.rng.IntN(30) {
			switch w.rng.IntN(8) {
			case 0, 1:
				p.submit(string(rune('a' + w.rng.IntN(6))))
			case 2:
				if len(p.orders) > 0 {
					o := p.orders[w.rng.IntN(len(p.orders))]
					if _, err := o.Cancel(person, "", w.chance(30), w.now); err == nil {
						w.note("cancel %s", o.ID)
					}
				}
			case 3:
				for _, f := range p.late {
					f()
				}
				p.late = nil
			case 4, 5:
				w.disturb()
			default:
				w.checkIn()
			}
		}

		w.note("everything works again")
		w.full, w.ahead, w.crashIn, p.works = false, 0, 0, true
		for range 50 {
			w.now = w.now.Add(time.Minute) // the plane waits a little before it hands out an order again
			w.r.nextPollAt = time.Time{}
			w.endSessions(100)
			w.checkIn()
		}

		p.agree()
	}
}

// agree fails the test unless the plane shows each order in the state that it has on the machine.
func (p *honestPlane) agree() {
	p.Helper()
	if left := p.r.Journal.RunningOrUnconfirmed(); len(left) > 0 {
		p.fail("the plane never heard the end of %v", left)
	}

	for _, o := range p.orders {
		var ran *session
		for _, s := range p.sessions {
			if s.order == o.ID {
				ran = s
			}
		}

		switch state := o.StateAt(p.now); {
		case !wire.IsEndedOrderState(state):
			p.fail("%s is still %s", o.ID, state)
		case state == wire.OrderDone:
			if ran == nil || o.Exit == nil || ran.exit != *o.Exit {
				p.fail("%s is done with another exit code than that of its session", o.ID)
			}
		case state != wire.OrderInterrupted && ran != nil:
			p.fail("%s ran, but the plane shows it as %s", o.ID, state)
		}
	}
}

// hostilePlane hands out random orders: old ones, forged and altered ones, and those of other machines.
type hostilePlane struct {
	*world
	sealed []wire.OrderOffer
	stops  []wire.SealedStop
}

func (p *hostilePlane) checkedIn() bool { return true }

func (p *hostilePlane) ClaimOrder(context.Context, wire.OrderClaim) (*wire.OrderOffer, error) {
	p.op()
	if len(p.sealed) == 0 || p.chance(10) {
		return nil, errNetwork
	}

	offer := p.sealed[p.rng.IntN(len(p.sealed))]
	switch p.rng.IntN(6) {
	case 0: // send the order under the ID of another one
		offer.OrderID = p.sealed[p.rng.IntN(len(p.sealed))].OrderID
	case 1: // encrypt the order again, with the machine's current key
		var s sealedOrder
		json.Unmarshal(offer.SealedOrder, &s)
		s.For = p.r.Gate.AudienceKey.EncryptionKey
		offer.SealedOrder, _ = json.Marshal(s)
	}

	offer.MoreWaiting, offer.SupportsBatches = true, true
	if len(p.stops) > 0 && p.chance(20) { // send a stop or an order as the stop of any order
		sealed := [][]byte{p.stops[p.rng.IntN(len(p.stops))].Sealed, offer.SealedOrder}[p.rng.IntN(2)]
		offer.Stops = []wire.SealedStop{{OrderID: p.sealed[p.rng.IntN(len(p.sealed))].OrderID, Sealed: sealed}}
	}

	return &offer, nil
}

func (p *hostilePlane) RenewOrder(context.Context, string) (*wire.OrderLease, error) {
	return nil, rejection{}
}

func (p *hostilePlane) ReportOrder(context.Context, string, wire.OrderReport) (*wire.OrderLease, error) {
	p.op()
	return &wire.OrderLease{}, []error{nil, errNetwork, rejection{}}[p.rng.IntN(3)]
}

// collect gives the plane another order to hand out, signed or forged.
func (p *hostilePlane) collect() {
	o := p.newOrder(string(rune('a'+p.rng.IntN(4))), time.Duration(1+p.rng.IntN(7*24))*time.Hour)
	var sealed []byte
	switch p.rng.IntN(6) {
	case 0:
		o.Machine = otherMachine
	case 1:
		o.Argv = []wire.Exact{"forged"} // valid except for its signature
		text, _ := o.TextToSign()
		sealed, _ = json.Marshal(sealedOrder{o.Recipient, text, text})
	case 2:
		o.Replaces = "nightly"
	case 3:
		p.stops = append(p.stops, p.signStop([]string{thisMachine, otherMachine}[p.rng.IntN(2)], o.ID))
	}

	if sealed == nil {
		sealed = p.sign(o)
	}
	p.sealed = append(p.sealed, wire.OrderOffer{OrderID: o.ID, SealedOrder: sealed})
}

// The hostile plane can also lie about the time, alone or to match the machine's wrong
// clock. world.Start fails the test if a forbidden order starts.
func TestHostilePlaneCannotRepeatOrForge(t *testing.T) { // R37, R38
	tier.Sequential(t)
	for i := range *schedules {
		w := newWorld(t, uint64(*firstSeed+i))
		p := &hostilePlane{world: w}
		w.plane = p
		w.boot()

		for range 20 + w.rng.IntN(40) {
			switch w.rng.IntN(10) {
			case 0, 1, 2:
				// Sign orders only on the first day. The journal reliably recognizes a second order with the
				// same ID only if it was signed at most a day after the first one.
				if w.now.Before(time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)) {
					p.collect()
				}
			case 3:
				w.disturb()
			case 4:
				w.now = w.now.Add(time.Duration(w.rng.Int64N(int64(24 * time.Hour))))
				w.planeAhead = time.Duration(w.rng.Int64N(int64(2 * 365 * 24 * time.Hour)))
				if w.chance(30) {
					w.planeAhead = -time.Duration(w.rng.Int64N(int64(7 * 24 * time.Hour)))
				}
				if w.chance(60) {
					w.ahead = w.planeAhead
				}
				w.note("for one check, the clock is ahead by %v, and the plane's by %v", w.ahead, w.planeAhead)
				w.checkIn()
				w.ahead, w.planeAhead = 0, 0
			case 5:
				if w.chance(20) {
					w.note("the journal is lost")
					w.journal = [][]byte{nil, w.journal[:len(w.journal)/2]}[w.rng.IntN(2)]
					w.boot()
				}
			default:
				w.checkIn()
			}
		}
	}
}
