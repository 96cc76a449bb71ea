package server

import (
	"net/http"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyMemberOpensReserveOfFullDepot(t *testing.T) { // R53
	f := newFixture(t)
	job := newSigner(t)
	team := f.sendNewTeam(newSigner(t), job)
	f.server.slotStore.usedBytes.Store(f.config.LimitBytes)
	ofJob, ofMember := need(job, wire.NamespaceRoom, time.Hour, 1), need(f.signer, wire.NamespaceRoom, time.Hour, 1)
	ofJob.UseEmergencySpace = true
	for _, refused := range []depot.ReserveOptions{ofJob, ofMember} {
		_, err := f.Reserve(t.Context(), refused)
		wantStatus(t, err, http.StatusInsufficientStorage)
	}

	ofMember.UseEmergencySpace = true
	reservation, err := f.Reserve(t.Context(), ofMember)
	must(t, err)
	must(t, f.Shelf(team).Put(t.Context(), reservation, "releases/till/version", []byte("removal"), time.Time{}))
}

func TestUsageCountsRealDisk(t *testing.T) {
	const beyondAnyDisk = 1 << 62
	s, err := openStore(t.TempDir(), beyondAnyDisk)
	must(t, err)
	if u := s.usage(); u.LimitBytes > beyondAnyDisk/2 || u.FilesLimitBytes > u.LimitBytes {
		t.Errorf("got %+v", u)
	}
}
