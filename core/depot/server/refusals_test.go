package server

import (
	"archive/tar"
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/restoremark"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// reserveAs returns a reservation that lasts an hour.
func (f *fixture) reserveAs(by ssh.Signer) depot.Reservation {
	reservation, err := f.Reserve(f.t.Context(), need(by, wire.NamespaceRoom, time.Hour, f.config.LimitBytes))
	must(f.t, err)
	return reservation
}

func TestExpiredKeyStoresNothing(t *testing.T) { // R37, R46
	f := newStoredTeam(t)
	reservation := f.reserveAs(f.job)
	must(t, f.put(reservation, newObject(), "in time"))
	f.ahead.Store(int64(11 * time.Minute))
	wantStatus(t, f.put(reservation, newObject(), "late"), http.StatusForbidden)
	_, err := f.Reserve(t.Context(), need(f.job, wire.NamespaceRoom, time.Hour, 1))
	wantStatus(t, err, http.StatusForbidden)
}

func TestEveryWriteRequiresItsSlotToken(t *testing.T) { // R37, R39
	f := newStoredTeam(t)
	terms := depot.ReservationTerms{ExpiresAt: time.Now().Add(time.Hour), SlotLimitBytes: 1 << 20, SignerFingerprint: f.first.SignerFingerprint}
	reservation, slot := depot.NewSignedReservation(f.server.identity.reservationSecret, terms), depot.RandomSlot()
	valid := reservation.SlotWriteToken(slot).Reveal()
	object := depot.Object{Slot: slot, Stream: depot.StreamOutput}.Name()
	directory, _, _ := strings.Cut(object, "/")
	for name, token := range map[string]string{
		"valid":         valid,
		"missing":       "",
		"other slot":    reservation.SlotWriteToken(depot.RandomSlot()).Reveal(),
		"other depot":   depot.NewSignedReservation(secret.New(""), terms).SlotWriteToken(slot).Reveal(),
		"altered terms": "1" + valid,
	} {
		for _, path := range []string{depot.PathObjects + object, depot.PathUploads + object, depot.PathOutputs + directory} {
			r := httptest.NewRequest("PUT", path, strings.NewReader("x"))
			r.Header.Set("Authorization", "Bearer "+token)
			r.Header.Set(depot.HeaderUploadMAC, strings.Repeat("a", 64))
			r.Header.Set(depot.HeaderOffset, "0")
			w := httptest.NewRecorder()
			f.server.routes().ServeHTTP(w, r)
			if (w.Code == http.StatusForbidden) == (name == "valid") {
				t.Errorf("%s, %.12s: got %d", name, path, w.Code)
			}
		}
	}
}

func TestRestoreSuspendsPassesRelaysAndInvitations(t *testing.T) { // R54
	f := newStoredTeam(t)
	pass := f.askForPass(http.StatusOK, f.member)
	place, _ := f.relayReservation().NewPlace()
	f.expect(http.StatusOK, "GET", f.directory(), pass, nil)
	must(t, f.server.restoreMark.Set(restoremark.State{SecretDigest: secret.New("fd_").Digest().Hex()}))
	f.expect(depot.StatusRestored, "GET", f.directory(), pass, nil)
	f.expect(depot.StatusRestored, "POST", depot.PathSigners, "invitation", nil)
	f.askForPass(depot.StatusRestored, f.member)
	_, err := f.arrive(place, depot.PartyPerson)
	wantStatus(t, err, depot.StatusRestored)
}

func TestOnlyAdministratorListsTeam(t *testing.T) { // R46
	f := newStoredTeam(t)
	list := func(status int, by ssh.Signer, pin string) bool {
		body := signedBody(t, by, wire.NamespacePass, depot.PassRequest{DepotPin: pin, SignedAt: time.Now()})
		return strings.Contains(f.expect(status, "POST", depot.PathOwnTeams, "", body), f.first.TeamID)
	}
	if !list(http.StatusOK, f.admin, f.server.Pin()) || list(http.StatusOK, f.member, f.server.Pin()) {
		t.Error("want only the administrator to see the team")
	}
	list(http.StatusBadRequest, f.admin, "other")
}

func TestTeamRequestRequiresFullKey(t *testing.T) { // R46, R49
	f := newStoredTeam(t)
	for by, status := range map[ssh.Signer]int{f.member: http.StatusOK, f.job: http.StatusForbidden, f.viewer: http.StatusForbidden} {
		f.expect(status, "POST", depot.PathTeam+"/"+f.first.TeamID+"/chain", "",
			signedBody(t, by, wire.NamespaceDepotTeam, depot.MemberListRequest{DepotPin: f.server.Pin()}))
	}
}

func TestDirectoryChangeIsEncryptedForCurrentKey(t *testing.T) { // R46
	f := newStoredTeam(t)
	pass := f.askForPass(http.StatusOK, f.member)
	f.deposit(http.StatusOK, pass, f.first.Digest, depot.DirectoryPack{RecipientKey: f.first.DirectoryAgeKey, SealedFiles: []byte("x")})
	f.deposit(http.StatusConflict, pass, f.first.Digest, depot.DirectoryPack{RecipientKey: "former", SealedFiles: []byte("x")})
	f.deposit(http.StatusConflict, pass, "", depot.DirectoryPack{RecipientKey: f.first.DirectoryAgeKey, SealedFiles: []byte("x")})
}

func TestRemovedTeamStorageStaysPrivate(t *testing.T) { // R46
	f := newStoredTeam(t)
	pass := f.askForPass(http.StatusOK, f.member)
	f.deposit(http.StatusOK, pass, f.first.Digest, depot.DirectoryPack{})
	shelf := depot.PathShelves + depot.ShelfID(string(f.first.Digest))
	f.expect(http.StatusOK, "GET", shelf, pass, nil)
	f.expect(http.StatusUnauthorized, "GET", shelf, "", nil)
	must(t, os.Remove(filepath.Join(f.server.teamListsDir, f.first.TeamID)))
	f.expect(depot.StatusNoTeam, "GET", shelf, "", nil)
}

func TestLimitedKeyGetsQuarterOfSpace(t *testing.T) { // R52
	f, job := newFixture(t), newSigner(t)
	f.sendNewTeam(newSigner(t), job)
	for size, want := range map[int64]error{1 << 20: nil, 1<<20 + 1: errShareOfMax} {
		err := f.server.putWithinKeyQuota(ssh.FingerprintSHA256(job.PublicKey()), size, quota{1 << 20, errShareOfMax}, func(bool) error { return nil })
		if !errors.Is(err, want) {
			t.Errorf("%d bytes: got %v, want %v", size, err, want)
		}
	}
}

func TestRelaySlotsAreLimited(t *testing.T) { // R50
	var p relayPlaces
	for i := range 1001 {
		if err := p.addStream(placeKey{name: strconv.Itoa(i)}, time.Time{}, new(relayStream)); (err == nil) != (i < 1000) {
			t.Fatalf("slot %d: got %v", i, err)
		}
	}
}

func TestDepotFilesArePrivate(t *testing.T) {
	f := newStoredTeam(t)
	for _, name := range []string{".", identityFile, teamsDir + "/" + f.first.TeamID} {
		info, err := os.Stat(filepath.Join(f.config.DataDir, name))
		must(t, err)
		if info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v", name, info.Mode())
		}
	}
}

func TestVersionIsStoredOnlyUnderCurrentList(t *testing.T) { // R46
	f := newStoredTeam(t)
	shelf, reservation := f.Shelf(string(f.first.Digest)), f.reserveAs(f.member)
	must(t, depot.WithListDigest(shelf, string(f.first.Digest)).Put(t.Context(), reservation, "a", []byte("x"), time.Time{}))
	wantStatus(t, depot.WithListDigest(shelf, "other").Put(t.Context(), reservation, "b", []byte("x"), time.Time{}), http.StatusConflict)
}

func TestRestoreAcceptsOnlyDepotFiles(t *testing.T) { // R54
	var saved bytes.Buffer
	must(t, Backup(&saved, newFixture(t).config.DataDir))
	for name, want := range map[string]bool{teamsDir + "/x": true, "other/x": false, "x": false} {
		var extra bytes.Buffer
		must(t, tar.NewWriter(&extra).WriteHeader(&tar.Header{Name: name}))
		extra.Write(saved.Bytes())
		if err := Restore(&extra, t.TempDir(), secret.Digest{}); (err == nil) != want {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestLimitsOnUnknownCallersAreAsDocumented(t *testing.T) { // R19
	if maxPastGrace != 96 || authGracePeriod != 3*time.Second || maxUnverifiedBytes != 16<<20 {
		t.Errorf("got %d callers beyond %v, and %d bytes", maxPastGrace, authGracePeriod, maxUnverifiedBytes)
	}
}
