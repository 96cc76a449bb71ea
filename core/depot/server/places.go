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
	// maxJoinedPerPlace limits the connections of one relay.
	maxJoinedPerPlace = 64
	// partnerTimeout is how long a party waits for the other one. It can then come again.
	partnerTimeout = 5 * time.Minute
	// streamIdleTimeout is how long a joined stream can carry nothing. SSH sends keepalives more often.
	streamIdleTimeout   = 2 * time.Minute
	watchPlacesInterval = 5 * time.Second
)

// relayPlaces holds the relay places that are in use. The zero value is ready, and safe for concurrent use.
type relayPlaces struct {
	mu            sync.Mutex
	byKey         map[placeKey]*relayPlace
	streamCount   int
	closed        bool
	activeStreams sync.WaitGroup
}

// placeKey includes the signer, so that a person cannot make tokens for the place of another one.
type placeKey struct{ name, signer string }

type relayPlace struct {
	key       placeKey
	expiresAt time.Time
	streams   []*relayStream
	waiting   []*relayStream // all of one party, the earliest first
}

// relayStream is one stream of a party. relayPlaces.mu guards the fields.
type relayStream struct {
	party depot.RelayParty
	place *relayPlace
	conn  net.Conn // nil until the upgrade
	// partner is set for the stream that came first. That stream's request copies the bytes, and closes partner.done.
	partner *relayStream
	done    chan struct{}
}

// addStream counts a stream, unless that exceeds a limit. The caller must then call removeStream.
func (p *relayPlaces) addStream(key placeKey, until time.Time, stream *relayStream) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	at := p.byKey[key]
	switch {
	case p.closed:
		return refusal{http.StatusServiceUnavailable, "it is shutting down"}
	case p.streamCount >= maxRelayStreams, at == nil && len(p.byKey) >= maxPlaces:
		return refusal{http.StatusServiceUnavailable, "it has too many relayed connections"}
	case at == nil:
		at = &relayPlace{key: key, expiresAt: until}
	case at.countStreams(stream.party) >= maxStreamsFor(stream.party):
		return refusal{http.StatusServiceUnavailable, "too many clients are waiting for this relayed connection"}
	}

	if p.byKey == nil {
		p.byKey = map[placeKey]*relayPlace{}
	}

	p.byKey[key] = at
	stream.place = at
	at.streams = append(at.streams, stream)
	p.streamCount++
	p.activeStreams.Add(1)
	return nil
}

// maxStreamsFor returns how many streams a party can have at one place. The machine has one more, with which it waits.
func maxStreamsFor(party depot.RelayParty) int {
	if party == depot.PartyMachine {
		return maxJoinedPerPlace + 1
	}
	return maxJoinedPerPlace
}

func (at *relayPlace) countStreams(party depot.RelayParty) (n int) {
	for _, stream := range at.streams {
		if stream.party == party {
			n++
		}
	}
	return n
}

func (p *relayPlaces) removeStream(stream *relayStream) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := stream.place
	at.streams = withoutStream(at.streams, stream)
	if len(at.streams) == 0 {
		delete(p.byKey, at.key)
	}
	p.streamCount--
	p.activeStreams.Done()
}

func withoutStream(streams []*relayStream, stream *relayStream) []*relayStream {
	return slices.DeleteFunc(streams, func(other *relayStream) bool { return other == stream })
}

// pairAndRelay returns when the stream has waited in vain, or was joined and has ended.
func (p *relayPlaces) pairAndRelay(stream *relayStream, conn net.Conn) {
	if p.pairOrEnqueue(stream, conn) {
		<-stream.done
		return
	}

	partner, alive := p.awaitPartner(stream)
	if partner == nil {
		return
	}
	defer close(partner.done)

	if !alive || writeWithTimeout(conn, []byte{depot.RelayJoined}) != nil || writeWithTimeout(partner.conn, []byte{depot.RelayJoined}) != nil {
		return
	}

	var back sync.WaitGroup
	back.Go(func() { copyRelay(conn, partner.conn) })
	copyRelay(partner.conn, conn)
	back.Wait()
}

// pairOrEnqueue hands the stream to a waiting stream of the other party, and reports whether there was one. A machine replaces
// its earlier stream, whose loss may not have been noticed yet.
func (p *relayPlaces) pairOrEnqueue(stream *relayStream, conn net.Conn) (taken bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	at := stream.place
	stream.conn = conn
	if p.closed {
		return false
	}

	if len(at.waiting) > 0 && at.waiting[0].party != stream.party {
		first := at.waiting[0]
		at.waiting = withoutStream(at.waiting, first)
		stream.done = make(chan struct{})
		first.partner = stream
		interruptRead(first)
		return true
	}

	if stream.party == depot.PartyMachine && len(at.waiting) > 0 {
		interruptRead(at.waiting[0])
		at.waiting = nil
	}

	at.waiting = append(at.waiting, stream)
	return false
}

// interruptRead makes awaitPartner check the stream again. The caller holds relayPlaces.mu.
func interruptRead(stream *relayStream) { stream.conn.SetReadDeadline(time.Unix(1, 0)) }

// awaitPartner sends keepalives until the stream has a partner, has left, or has waited for too long. It reads from the stream
// only to notice that it has left.
func (p *relayPlaces) awaitPartner(stream *relayStream) (partner *relayStream, alive bool) {
	end := time.Now().Add(partnerTimeout)
	alive = true
	for first := true; ; first = false {
		p.mu.Lock()
		stays := alive && slices.Contains(stream.place.waiting, stream) && time.Now().Before(end)
		if !stays {
			stream.place.waiting = withoutStream(stream.place.waiting, stream)
			partner = stream.partner
			p.mu.Unlock()
			return partner, alive
		}
		stream.conn.SetReadDeadline(time.Now().Add(depot.RelayHeartbeatInterval))
		p.mu.Unlock()

		if !first && writeWithTimeout(stream.conn, []byte{depot.RelayStillWaiting}) != nil {
			alive = false
			continue
		}

		_, err := stream.conn.Read(make([]byte, 1))
		alive = errors.Is(err, os.ErrDeadlineExceeded)
	}
}

func (p *relayPlaces) isEmpty() bool { return p.countStreams() == 0 }

func (p *relayPlaces) countStreams() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.streamCount
}

// closeStreamsIf closes the streams of the places for which ended() returns true.
func (p *relayPlaces) closeStreamsIf(ended func(signer string, until time.Time) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for key, at := range p.byKey {
		if !ended(key.signer, at.expiresAt) {
			continue
		}
		for _, stream := range at.streams {
			if stream.conn != nil {
				closeWithoutTLSAlert(stream.conn)
			}
		}
	}
}

// closeWithoutTLSAlert closes a connection without the last message of TLS, whose write could block.
func closeWithoutTLSAlert(conn net.Conn) {
	if layer, isLayer := conn.(interface{ NetConn() net.Conn }); isLayer {
		conn = layer.NetConn()
	}
	conn.Close()
}

// close refuses new streams, closes the open ones, and waits for their requests.
func (p *relayPlaces) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.closeStreamsIf(func(string, time.Time) bool { return true })
	p.activeStreams.Wait()
}
