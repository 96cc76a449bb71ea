package server

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// storedTeam is a team that keeps its directory in the depot. Its job's key expires after ten minutes.
type storedTeam struct {
	*fixture
	first                      *teamlist.SignedList
	admin, member, job, viewer ssh.Signer
}

func newStoredTeam(t *testing.T) storedTeam {
	f := storedTeam{fixture: newFixture(t), admin: newSigner(t), member: newSigner(t), job: newSigner(t), viewer: newSigner(t)}
	lines := func(key ssh.Signer, limits *wire.SignerLimits) []string {
		signer := signerfile.FullAccessSigner(key.PublicKey())
		signer.Limits = limits
		return []string{teamlist.Key{Signer: signer}.SignerFileLine()}
	}

	//lint:ignore SA1019 released programs accept only X25519 keys
	teamKey, err := age.GenerateX25519Identity()
	must(t, err)
	list := teamlist.List{TeamID: rand.Text(), VersionNumber: 1, TeamAgeKey: teamKey.Recipient().String(), DirectoryCarrier: teamlist.CarrierDepot,

		Members: []teamlist.Member{
			{Name: "dana", Admin: true, Keys: lines(f.admin, nil)},
			{Name: "mo", Keys: lines(f.member, nil)},
			{Name: "ci", Keys: lines(f.job, &wire.SignerLimits{ValidUntil: wire.Time{Time: time.Now().Add(10 * time.Minute)}})},
			{Name: "board", Keys: lines(f.viewer, &wire.SignerLimits{ViewOnly: true})},
		}}

	f.first, err = teamlist.SignList(list, memberKey{f.admin})
	must(t, err)
	inForce, err := teamlist.FromTrustedUpdate(teamlist.Update{FirstListDigest: f.first.Digest, HeadDigest: f.first.Digest, Lists: []teamlist.SignedFile{f.first.File}})
	must(t, err)
	must(t, f.server.storeMemberList(inForce.TeamListWithUpdate(inForce.InitialUpdate()), ""))
	return f
}

// expect checks the status of a request, and returns the response body.
func (f storedTeam) expect(status int, method, target, pass string, body []byte) string {
	f.t.Helper()
	r := httptest.NewRequest(method, target, bytes.NewReader(body))
	r.Header.Set("Authorization", "Bearer "+pass)
	w := httptest.NewRecorder()
	f.server.routes().ServeHTTP(w, r)
	if w.Code != status {
		f.t.Errorf("%s %s: got %d %s, want %d", method, target, w.Code, w.Body, status)
	}
	return w.Body.String()
}

func signedBody[T depot.PassRequest | depot.MemberListRequest | depot.ReservationRequest](t *testing.T, by ssh.Signer, namespace string, request T) []byte {
	text, err := json.Marshal(request)
	must(t, err)
	signature, err := artifact.Sign(text, by, namespace)
	must(t, err)
	body, err := json.Marshal(depot.SignedRequest{SignedText: text, Signature: string(signature)})
	must(t, err)
	return body
}

func (f storedTeam) directory() string { return depot.PathDirectories + f.first.TeamID }

func (f storedTeam) askForPass(status int, by ssh.Signer, changes ...func(*depot.PassRequest)) string {
	f.t.Helper()
	request := depot.PassRequest{DepotPin: f.server.Pin(), Team: f.first.TeamID, SignedAt: f.server.now()}
	for _, change := range changes {
		change(&request)
	}
	return f.expect(status, "POST", f.directory()+"/pass", "", signedBody(f.t, by, wire.NamespacePass, request))
}

func (f storedTeam) deposit(status int, pass string, list teamlist.Digest, pack depot.DirectoryPack, envelopes ...depot.KeyEnvelope) {
	f.t.Helper()
	body, err := json.Marshal(depot.DirectoryDeposit{ListDigest: string(list), Pack: &pack, Envelopes: envelopes})
	must(f.t, err)
	f.expect(status, "POST", f.directory(), pass, body)
}

func TestPassRequiresFreshRequestByCurrentKey(t *testing.T) { // R46
	f := newStoredTeam(t)
	f.askForPass(http.StatusOK, f.job)
	f.askForPass(http.StatusForbidden, f.signer)
	f.askForPass(http.StatusBadRequest, f.job, func(r *depot.PassRequest) { r.DepotPin = "other" })
	f.askForPass(http.StatusBadRequest, f.job, func(r *depot.PassRequest) { r.Team = rand.Text() })
	f.askForPass(http.StatusBadRequest, f.job, func(r *depot.PassRequest) { r.SignedAt = r.SignedAt.Add(-2 * time.Hour) })
	f.askForPass(http.StatusBadRequest, f.job, func(r *depot.PassRequest) { r.SignedAt = r.SignedAt.Add(2 * time.Hour) })
	f.ahead.Store(int64(11 * time.Minute))
	f.askForPass(http.StatusForbidden, f.job)
}

func TestOnlyCurrentKeysReadTeamStorage(t *testing.T) { // R46
	f := newStoredTeam(t)
	shelf := depot.ShelfID(string(f.first.Digest))
	must(t, f.server.storeDirectoryObject(objectMeta{Path: shelf + "/object"}, []byte("x"), true))
	reads := func(status int, pass string) {
		t.Helper()
		f.expect(status, "GET", f.directory(), pass, nil)
		f.expect(status, "GET", depot.PathShelves+shelf, pass, nil)
		f.expect(status, "GET", depot.PathShelves+shelf+"/object", pass, nil)
		if status != http.StatusOK {
			f.expect(status, "POST", depot.PathShelfObjects+shelf, pass, nil)
		}
	}
	admin, member, job := f.askForPass(http.StatusOK, f.admin), f.askForPass(http.StatusOK, f.member), f.askForPass(http.StatusOK, f.job)
	reads(http.StatusOK, job)
	reads(http.StatusOK, member)
	reads(http.StatusUnauthorized, "")
	terms := depot.ReservationTerms{ExpiresAt: time.Now().Add(time.Hour), SignerFingerprint: f.first.SignerFingerprint}
	reads(http.StatusUnauthorized, depot.NewSignedReservation(f.server.identity.reservationSecret, terms).PassToken(rand.Text()).Reveal())

	list := f.first.List
	list.Members = slices.Delete(slices.Clone(list.Members), 1, 2)
	removal, err := teamlist.SignList(list, memberKey{f.admin}, f.first)
	must(t, err)
	f.deposit(http.StatusOK, admin, removal.Digest, depot.DirectoryPack{MemberLists: map[string][]byte{"2": removal.File}})
	reads(http.StatusUnauthorized, member)

	f.ahead.Store(int64(11 * time.Minute))
	reads(http.StatusUnauthorized, job)
	reads(http.StatusOK, admin)
	f.ahead.Store(int64(depot.PassLifetime + time.Minute))
	reads(http.StatusUnauthorized, admin)
}

func TestDirectoryChangeRequiresFullKeyAndCurrentList(t *testing.T) { // R46
	f := newStoredTeam(t)
	pass := f.askForPass(http.StatusOK, f.member)
	f.deposit(http.StatusOK, pass, f.first.Digest, depot.DirectoryPack{})
	f.deposit(http.StatusForbidden, f.askForPass(http.StatusOK, f.job), f.first.Digest, depot.DirectoryPack{})
	f.deposit(http.StatusOK, pass, f.first.Digest, depot.DirectoryPack{}, depot.KeyEnvelope{InvitationName: strings.Repeat("a", 64)})
	f.deposit(http.StatusBadRequest, pass, f.first.Digest, depot.DirectoryPack{}, depot.KeyEnvelope{InvitationName: "../" + strings.Repeat("a", 61)})

	second, err := teamlist.SignList(f.first.List, memberKey{f.admin}, f.first)
	must(t, err)
	withList := depot.DirectoryPack{MemberLists: map[string][]byte{"2": second.File}}
	f.deposit(http.StatusConflict, pass, f.first.Digest, withList)
	f.deposit(http.StatusConflict, pass, second.Digest, depot.DirectoryPack{})
	f.deposit(http.StatusOK, pass, second.Digest, withList)
	f.deposit(http.StatusConflict, pass, f.first.Digest, depot.DirectoryPack{})

	for list, want := range map[teamlist.Digest]error{second.Digest: nil, f.first.Digest: errListMismatch} {
		r := httptest.NewRequest("PUT", "/?list="+string(list), nil)
		r.SetPathValue("id", depot.ShelfID(string(f.first.Digest)))
		if err := f.server.checkListDigest(r); !errors.Is(err, want) {
			t.Errorf("upload under list %s: got %v, want %v", list.Short(), err, want)
		}
	}
}

func TestTeamRequestIsValidForOneDepotAndTeam(t *testing.T) { // R37, R49
	f := newStoredTeam(t)
	ask := func(status int, team, pin string) {
		t.Helper()
		f.expect(status, "POST", depot.PathTeam+"/"+team+"/chain", "", signedBody(t, f.member, wire.NamespaceDepotTeam, depot.MemberListRequest{DepotPin: pin}))
	}
	ask(http.StatusOK, f.first.TeamID, f.server.Pin())
	ask(http.StatusBadRequest, f.first.TeamID, "other")
	ask(http.StatusForbidden, rand.Text(), f.server.Pin())
}

func TestReservationRequiresWriterAndLimits(t *testing.T) { // R37
	f := newStoredTeam(t)
	reserve := func(by ssh.Signer, lifetime time.Duration, limit int64) error {
		_, err := f.Reserve(t.Context(), need(by, wire.NamespaceRoom, lifetime, limit))
		return err
	}
	must(t, reserve(f.job, time.Hour, 1))
	wantStatus(t, reserve(f.viewer, time.Hour, 1), http.StatusForbidden)
	wantStatus(t, reserve(f.job, -time.Hour, 1), http.StatusBadRequest)
	wantStatus(t, reserve(f.job, time.Hour, 0), http.StatusBadRequest)
}

func TestShelfPathStaysOnShelf(t *testing.T) { // R52
	id := strings.Repeat("a", 64)
	for parts, want := range map[[2]string]bool{
		{id, "a/b"}:             true,
		{id, "../b"}:            false,
		{id, "/b"}:              false,
		{id[1:], "a/b"}:         false,
		{"../" + id[3:], "a/b"}: false,
	} {
		r := httptest.NewRequest("GET", "/", nil)
		r.SetPathValue("id", parts[0])
		r.SetPathValue("name", parts[1])
		if _, err := shelfPath(r); (err == nil) != want {
			t.Errorf("%q: got %v, want valid %t", parts, err, want)
		}
	}
}
