package server

import (
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

func (f *fixture) relayReservation() depot.RelayReservation {
	reservation, err := f.ReserveRelays(f.t.Context(), need(f.signer, wire.NamespaceRoom, time.Hour, 0))
	must(f.t, err)
	return reservation
}

func (f *fixture) arrive(place wire.RelayPlace, as depot.RelayParty) (*depot.PendingRelay, error) {
	place.DepotURL = f.url // a restart changes the port
	return depot.DialRelay(f.t.Context(), place, as, depot.Route{})
}

func (f *fixture) join(person, machine wire.RelayPlace) (a, b net.Conn) {
	first, err := f.arrive(person, depot.PartyPerson)
	must(f.t, err)
	second, err := f.arrive(machine, depot.PartyMachine)
	must(f.t, err)
	a, err = first.AwaitPeer(f.t.Context())
	must(f.t, err)

	b, err = second.AwaitPeer(f.t.Context())
	must(f.t, err)
	f.t.Cleanup(func() {
		a.Close()
		b.Close()
	})

	return a, b
}

func wantRefusal(t *testing.T, err error, status int) {
	t.Helper()
	if r, refused := errors.AsType[*depot.Refusal](err); !refused || r.Status != status {
		t.Errorf("want status %d, got %v", status, err)
	}
}

func TestRelayPlaceJoinsItsPartiesAfterRestart(t *testing.T) { // R50
	f := newFixture(t)
	person, machine := f.relayReservation().NewPlace()
	_, cut := f.join(person, machine)
	f.stop()
	if _, err := cut.Read(make([]byte, 1)); err == nil {
		t.Error("the stream has outlasted the depot")
	}

	f.start()
	a, b := f.join(person, machine)
	io.WriteString(a, "hello")
	a.Close()
	if got, _ := io.ReadAll(b); string(got) != "hello" {
		t.Errorf("got %q", got)
	}
}

func TestDepotIsNoOpenRelay(t *testing.T) { // R50
	f := newFixture(t)
	_, err := f.ReserveRelays(t.Context(), need(newSigner(t), wire.NamespaceRoom, time.Hour, 0))
	wantRefusal(t, err, http.StatusForbidden)
	reservation := f.relayReservation()
	person, machine := reservation.NewPlace()
	_, err = f.arrive(machine, depot.PartyPerson)
	wantRefusal(t, err, http.StatusForbidden)
	other, _ := reservation.NewPlace()
	other.Name = person.Name
	_, err = f.arrive(other, depot.PartyPerson)
	wantRefusal(t, err, http.StatusForbidden)

	var last net.Conn
	for range maxJoinedPerPlace {
		last, _ = f.join(person, machine)
	}
	_, err = f.arrive(person, depot.PartyPerson)
	wantRefusal(t, err, http.StatusServiceUnavailable)

	f.allow(newSigner(t))
	_, err = f.arrive(machine, depot.PartyMachine)
	wantRefusal(t, err, http.StatusForbidden)
	last.SetReadDeadline(time.Now().Add(streamIdleTimeout / 2))
	if _, err := last.Read(make([]byte, 1)); !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("want the stream of a removed key to end, got %v", err)
	}
}
