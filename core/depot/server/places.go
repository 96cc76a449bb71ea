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
	// maxRelayStreams limits the streams of all relays. It leaves a quarter of maxConnections to the objects. A relay in use
	// has three streams, because the machine waits for a further connection.
	maxRelayStreams = maxConnections * 3 / 4
	maxPlaces       = 1000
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
	mu          sync.Mutex
	byKey       map[placeKey]*place
	streamCount int
	closed      bool
	requests    sync.WaitGroup
}

// placeKey includes the signer, so that a person cannot make tokens for the place of another one.
type placeKey struct{ name, signer string }

type place struct {
	key     placeKey
	until   time.Time
	streams []*relayStream
	waiting []*relayStream // all of one party, the earliest first
}

// relayStream is one stream of a party. places.mu guards the fields.
type relayStream struct {
	party depot.Party
	place *place
	conn  net.Conn // nil until the upgrade
	// partner is set for the stream that came first. That stream's request copies the bytes, and closes partner.done.
	partner *relayStream
	done    chan struct{}
}

// enter counts a stream, unless that exceeds a limit. The caller must then call remove.
func (p *places) enter(key placeKey, until time.Time, stream *relayStream) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	at := p.byKey[key]
	switch {
	case p.closed:
		return refusal{http.StatusServiceUnavailable, "it is shutting down"}
	case p.streamCount >= maxRelayStreams, at == nil && len(p.byKey) >= maxPlaces:
		return refusal{http.StatusServiceUnavailable, "it has too many relayed connections"}
	case at == nil:
		at = &place{key: key, until: until}
	case at.count(stream.party) >= limitOf(stream.party):
		return refusal{http.StatusServiceUnavailable, "too many clients are waiting for this relayed connection"}
	}

	if p.byKey == nil {
		p.byKey = map[placeKey]*place{}
	}

	p.byKey[key] = at
	stream.place = at
	at.streams = append(at.streams, stream)
	p.streamCount++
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
	for _, stream := range at.streams {
		if stream.party == party {
			n++
		}
	}
	return n
}

func (p *places) leave(stream *relayStream) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := stream.place
	at.streams = without(at.streams, stream)
	if len(at.streams) == 0 {
		delete(p.byKey, at.key)
	}
	p.streamCount--
	p.requests.Done()
}

func without(streams []*relayStream, stream *relayStream) []*relayStream {
	return slices.DeleteFunc(streams, func(other *relayStream) bool { return other == stream })
}

// attend returns when the stream has waited in vain, or was joined and has ended.
func (p *places) attend(stream *relayStream, conn net.Conn) {
	if p.arrive(stream, conn) {
		<-stream.done
		return
	}

	partner, alive := p.wait(stream)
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

// arrive hands the stream to a waiting stream of the other party, and reports whether there was one. A machine replaces
// its earlier stream, whose loss may not have been noticed yet.
func (p *places) arrive(stream *relayStream, conn net.Conn) (taken bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	at := stream.place
	stream.conn = conn
	if p.closed {
		return false
	}

	if len(at.waiting) > 0 && at.waiting[0].party != stream.party {
		first := at.waiting[0]
		at.waiting = without(at.waiting, first)
		stream.done = make(chan struct{})
		first.partner = stream
		interrupt(first)
		return true
	}

	if stream.party == depot.Machine && len(at.waiting) > 0 {
		interrupt(at.waiting[0])
		at.waiting = nil
	}

	at.waiting = append(at.waiting, stream)
	return false
}

// interrupt makes awaitPartner check the stream again. The caller holds places.mu.
func interrupt(stream *relayStream) { stream.conn.SetReadDeadline(time.Unix(1, 0)) }

// wait sends signs of life until the stream has a partner, has left, or has waited for too long. It reads from the stream
// only to notice that it has left.
func (p *places) wait(stream *relayStream) (partner *relayStream, alive bool) {
	end := time.Now().Add(maxWait)
	alive = true
	for first := true; ; first = false {
		p.mu.Lock()
		stays := alive && slices.Contains(stream.place.waiting, stream) && time.Now().Before(end)
		if !stays {
			stream.place.waiting = without(stream.place.waiting, stream)
			partner = stream.partner
			p.mu.Unlock()
			return partner, alive
		}
		stream.conn.SetReadDeadline(time.Now().Add(depot.StillWaitingInterval))
		p.mu.Unlock()

		if !first && send(stream.conn, []byte{depot.StillWaiting}) != nil {
			alive = false
			continue
		}

		_, err := stream.conn.Read(make([]byte, 1))
		alive = errors.Is(err, os.ErrDeadlineExceeded)
	}
}

func (p *places) empty() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.streamCount == 0
}

// cut closes the streams of the places for which ended() returns true.
func (p *places) cut(ended func(signer string, until time.Time) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for key, at := range p.byKey {
		if !ended(key.signer, at.until) {
			continue
		}
		for _, stream := range at.streams {
			if stream.conn != nil {
				abort(stream.conn)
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

// close refuses new streams, closes the open ones, and waits for their requests.
func (p *places) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.cut(func(string, time.Time) bool { return true })
	p.requests.Wait()
}
