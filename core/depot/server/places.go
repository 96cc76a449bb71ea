package server

import (
	"errors"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/depot"
)

const (
	// maxGuests limits the streams of all relays. It leaves a quarter of maxConnections to the objects. A relay in use
	// has three streams, because the machine waits for a further connection.
	maxGuests = maxConnections * 3 / 4
	maxPlaces = 1000
	// maxJoined limits the connections of one relay.
	maxJoined = 64
	// maxWait is how long a party waits for the other one. It can then come again.
	maxWait = 5 * time.Minute
	// streamSilence is how long a joined stream can carry nothing. SSH sends keepalives more often.
	streamSilence       = 2 * time.Minute
	watchPlacesInterval = 5 * time.Second
)

// places holds the relay places that are in use. The zero value is ready, and safe for concurrent use.
type places struct {
	mu       sync.Mutex
	byKey    map[placeKey]*place
	guests   int
	closed   bool
	requests sync.WaitGroup
}

// placeKey includes the signer, so that a person cannot make tokens for the place of another one.
type placeKey struct{ name, signer string }

type place struct {
	key     placeKey
	until   time.Time
	guests  []*guest
	waiting []*guest // all of one party, the earliest first
}

// guest is one stream of a party. places.mu guards the fields.
type guest struct {
	party depot.Party
	place *place
	conn  net.Conn // nil until the upgrade
	// partner is set for the guest that came first. That guest's request copies the bytes, and closes partner.done.
	partner *guest
	done    chan struct{}
}

// enter counts a guest, unless that exceeds a limit. The caller must then call leave.
func (p *places) enter(key placeKey, until time.Time, g *guest) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	at := p.byKey[key]
	switch {
	case p.closed:
		return refusal{http.StatusServiceUnavailable, "it is shutting down"}
	case p.guests >= maxGuests, at == nil && len(p.byKey) >= maxPlaces:
		return refusal{http.StatusServiceUnavailable, "it has too many relayed connections"}
	case at == nil:
		at = &place{key: key, until: until}
	case at.count(g.party) >= limitOf(g.party):
		return refusal{http.StatusServiceUnavailable, "too many clients are waiting for this relayed connection"}
	}

	if p.byKey == nil {
		p.byKey = map[placeKey]*place{}
	}

	p.byKey[key] = at
	g.place = at
	at.guests = append(at.guests, g)
	p.guests++
	p.requests.Add(1)
	return nil
}

// limitOf returns how many streams a party can have at one place. The machine has one more, with which it waits.
func limitOf(party depot.Party) int {
	if party == depot.Machine {
		return maxJoined + 1
	}
	return maxJoined
}

func (at *place) count(party depot.Party) (n int) {
	for _, g := range at.guests {
		if g.party == party {
			n++
		}
	}
	return n
}

func (p *places) leave(g *guest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := g.place
	at.guests = without(at.guests, g)
	if len(at.guests) == 0 {
		delete(p.byKey, at.key)
	}
	p.guests--
	p.requests.Done()
}

func without(guests []*guest, g *guest) []*guest {
	return slices.DeleteFunc(guests, func(other *guest) bool { return other == g })
}

// attend returns when the guest has waited in vain, or when its joined stream has ended.
func (p *places) attend(g *guest, conn net.Conn) {
	if p.arrive(g, conn) {
		<-g.done
		return
	}

	partner, alive := p.wait(g)
	if partner == nil {
		return
	}
	defer close(partner.done)

	if !alive || send(conn, []byte{depot.Joined}) != nil || send(partner.conn, []byte{depot.Joined}) != nil {
		return
	}

	var back sync.WaitGroup
	back.Go(func() { relay(conn, partner.conn) })
	relay(partner.conn, conn)
	back.Wait()
}

// arrive hands the guest to a waiting guest of the other party, and reports whether there was one. A machine replaces
// its earlier stream, whose loss may not have been noticed yet.
func (p *places) arrive(g *guest, conn net.Conn) (taken bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	at := g.place
	g.conn = conn
	if p.closed {
		return false
	}

	if len(at.waiting) > 0 && at.waiting[0].party != g.party {
		first := at.waiting[0]
		at.waiting = without(at.waiting, first)
		g.done = make(chan struct{})
		first.partner = g
		interrupt(first)
		return true
	}

	if g.party == depot.Machine && len(at.waiting) > 0 {
		interrupt(at.waiting[0])
		at.waiting = nil
	}

	at.waiting = append(at.waiting, g)
	return false
}

// interrupt makes wait look at the guest again. The caller holds places.mu.
func interrupt(g *guest) { g.conn.SetReadDeadline(time.Unix(1, 0)) }

// wait sends signs of life until the guest has a partner, has left, or has waited for too long. It reads from the guest
// only to notice that it has left.
func (p *places) wait(g *guest) (partner *guest, alive bool) {
	end := time.Now().Add(maxWait)
	alive = true
	for first := true; ; first = false {
		p.mu.Lock()
		stays := alive && slices.Contains(g.place.waiting, g) && time.Now().Before(end)
		if !stays {
			g.place.waiting = without(g.place.waiting, g)
			partner = g.partner
			p.mu.Unlock()
			return partner, alive
		}
		g.conn.SetReadDeadline(time.Now().Add(depot.StillWaitingInterval))
		p.mu.Unlock()

		if !first && send(g.conn, []byte{depot.StillWaiting}) != nil {
			alive = false
			continue
		}

		_, err := g.conn.Read(make([]byte, 1))
		alive = errors.Is(err, os.ErrDeadlineExceeded)
	}
}

func (p *places) empty() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.guests == 0
}

// cut closes the streams of the places for which ended() returns true.
func (p *places) cut(ended func(signer string, until time.Time) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for key, at := range p.byKey {
		if !ended(key.signer, at.until) {
			continue
		}
		for _, g := range at.guests {
			if g.conn != nil {
				abort(g.conn)
			}
		}
	}
}

// abort closes a connection without the last message of TLS, whose write could block.
func abort(conn net.Conn) {
	if layer, isLayer := conn.(interface{ NetConn() net.Conn }); isLayer {
		conn = layer.NetConn()
	}
	conn.Close()
}

// close refuses further guests, cuts all streams, and waits for their requests.
func (p *places) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.cut(func(string, time.Time) bool { return true })
	p.requests.Wait()
}
