package server

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

func TestLimitedKeyFillsOnlyItsShare(t *testing.T) { // R52
	f := newFixture(t)
	job := newSigner(t)
	team := f.sendNewTeam(newSigner(t), job)
	roomOfJob := func() depot.Reservation {
		room, err := f.Reserve(t.Context(), need(job, wire.NamespaceRoom, time.Hour, f.config.LimitBytes))
		must(t, err)
		return room
	}

	tenth := strings.Repeat("x", int(f.config.LimitBytes/10))
	must(t, f.put(roomOfJob(), newObject(), tenth))
	must(t, f.Shelf(team).Put(t.Context(), roomOfJob(), "batches/1", []byte(tenth), time.Time{}))
	f.stop()
	f.start()
	wantStatus(t, f.put(roomOfJob(), newObject(), tenth), http.StatusInsufficientStorage)
	must(t, f.put(f.room(f.config.LimitBytes), newObject(), tenth))
	must(t, f.Shelf(team).Delete(t.Context(), roomOfJob(), "batches/1"))
	must(t, f.put(roomOfJob(), newObject(), tenth))
}

func TestLimitedKeyGetsNoRelay(t *testing.T) { // R50
	f := newFixture(t)
	job := newSigner(t)
	f.allow(job)
	earlier, err := f.ReserveRelays(t.Context(), need(job, wire.NamespaceRoom, time.Hour, 0))
	must(t, err)
	f.allow(f.signer)
	f.sendNewTeam(newSigner(t), job)

	_, err = f.ReserveRelays(t.Context(), need(job, wire.NamespaceRoom, time.Hour, 0))
	wantStatus(t, err, http.StatusForbidden)
	place, _ := earlier.NewPlace()
	_, err = f.arrive(place, depot.Person)
	wantStatus(t, err, http.StatusForbidden)
}
