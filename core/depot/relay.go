package depot

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// A relay place joins the streams of two parties. Each party asks for an HTTP upgrade, and then sends nothing. The
// depot sends StillWaiting at intervals, and Joined when the other party is there. All further bytes are the other party's.
const (
	// PathRelays grants a reservation for relays (POST SignedRequest, as PathRooms, but also in a full depot). Followed by
	// /PLACE/PARTY, it waits at a place (GET, with a bearer token and an upgrade to UpgradeRelay).
	PathRelays   = "/v1/meetings"
	UpgradeRelay = "fleet-meeting/1"

	StillWaiting byte = 0
	Joined       byte = 1
	// StillWaitingInterval is the interval of StillWaiting.
	StillWaitingInterval = 10 * time.Second
)

// Party is one side of a relay.
type Party string

// Values of Party.
const (
	Person  Party = "person"
	Machine Party = "machine"
)

// RelaySlot returns the name for which a reservation signs the token of a party. No object has such a slot.
func RelaySlot(place string, p Party) string { return "meeting " + place + " " + string(p) }

// ErrNoRelays means that the depot is older than relays.
var ErrNoRelays = errors.New("the depot is too old to support relayed connections")

// RelayReservation is the right to open relay places.
type RelayReservation struct {
	client *Client
	signed SignedReservation
}

// ReserveRelays gets a reservation for any number of relays that end by need.Until.
func (b BuiltIn) ReserveRelays(ctx context.Context, need Need) (RelayReservation, error) {
	need.LimitBytes = 1 // the reservation's tokens are not for objects
	signed, err := b.requestReservation(ctx, PathRelays, need)
	if missing(err) {
		err = ErrNoRelays
	}
	return RelayReservation{b.Client, signed}, err
}

// NewPlace returns the rights of the two parties to a new place. It needs no request.
func (r RelayReservation) NewPlace() (person, machine wire.RelayPlace) {
	name := rand.Text()
	of := func(p Party) wire.RelayPlace {
		return wire.RelayPlace{URL: r.client.url, Pin: r.client.pin, Name: name, Token: r.signed.token(RelaySlot(name, p)).Reveal()}
	}
	return of(Person), of(Machine)
}

// Waiting is a party that has arrived at its place. The caller must call Join.
type Waiting struct {
	stream upgraded
}

// upgraded reads through the response, which may have read ahead.
type upgraded struct {
	net.Conn
	body io.Reader
}

func (u upgraded) Read(p []byte) (int, error) { return u.body.Read(p) }

// Arrive connects a party to its place.
func Arrive(ctx context.Context, place wire.RelayPlace, as Party, route Route) (*Waiting, error) {
	c := NewClient(place.URL, place.Pin, route)
	defer c.Close()
	return c.arrive(ctx, place.Name, as, secret.FromString(place.Token))
}

func (c *Client) arrive(ctx context.Context, place string, as Party, token secret.Text) (*Waiting, error) {
	ctx, cancel := context.WithTimeout(ctx, silentFor)
	defer cancel()

	var conn net.Conn
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { conn = info.Conn }})
	header := http.Header{"Authorization": {"Bearer " + token.Reveal()}, "Connection": {"Upgrade"}, "Upgrade": {UpgradeRelay}}
	prepared, err := c.prepare(traced, request{method: http.MethodGet, path: PathRelays + "/" + place + "/" + string(as), header: header})
	if err != nil {
		return nil, err
	}

	response, err := c.transport.RoundTrip(prepared)
	if err != nil {
		return nil, c.unreachable(ctx, err)
	}

	if response.StatusCode != http.StatusSwitchingProtocols {
		defer response.Body.Close()
		text, _ := io.ReadAll(io.LimitReader(response.Body, maxText))
		return nil, &Refusal{response.StatusCode, reasonIn(string(text))}
	}

	return &Waiting{upgraded{conn, response.Body}}, nil
}

// ErrNobodyCame means that the depot or the network has ended the wait at a relay place.
var ErrNobodyCame = errors.New("the other end did not connect to the depot")

// Join waits for the other party, and returns the stream to it. The context limits only the wait. Nothing on the stream
// is authenticated, so the caller must not trust it.
func (w *Waiting) Join(ctx context.Context) (net.Conn, error) {
	stop := context.AfterFunc(ctx, func() { w.stream.Close() })
	sign := []byte{StillWaiting}
	var err error
	for err == nil && sign[0] == StillWaiting {
		w.stream.SetReadDeadline(time.Now().Add(2 * StillWaitingInterval))
		_, err = io.ReadFull(w.stream, sign)
	}

	if !stop() {
		return nil, ctx.Err()
	}
	if err != nil || sign[0] != Joined {
		w.stream.Close()
		return nil, ErrNobodyCame
	}

	w.stream.SetReadDeadline(time.Time{})
	return w.stream, nil
}
