package server

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/shelftest"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

func TestShelfConforms(t *testing.T) {
	f := newFixture(t)
	shelftest.Run(t, f.BuiltIn, f.reservation(1), f.Client)
}

func TestShelfOutlivesReservationAndRestartAndCounts(t *testing.T) {
	f := newFixture(t)
	must(t, f.Shelf("team").Put(t.Context(), f.reservation(1), "kept", make([]byte, 6<<20), time.Time{}))
	must(t, f.Shelf("team").Put(t.Context(), f.reservation(1), "ends", []byte("x"), time.Now().Add(2*time.Hour)))

	err := f.Shelf("team").Put(t.Context(), f.reservation(1), "more", make([]byte, 5<<20), time.Time{})
	if refusal, refused := errors.AsType[*depot.Refusal](err); !refused || refusal.Status != http.StatusInsufficientStorage {
		t.Errorf("want the last tenth to stay free, got %v", err)
	}

	f.stop()
	f.ahead.Store(int64(100 * 24 * time.Hour))
	f.start()
	must(t, f.server.shelves.removeExpired(f.config.Now()))

	items, err := f.Shelf("team").List(t.Context(), "")
	if used := f.server.slotStore.usedBytes.Load(); len(items) != 1 || items[0].Name != "kept" || used != 6<<20 {
		t.Errorf("want only the kept object, got %v in %d bytes, %v", items, used, err)
	}
}

func TestShelfListsAllPages(t *testing.T) {
	f := newFixture(t)
	shelves := f.server.shelves
	shelves.mu.Lock()
	for i := range 2*shelfPageSize + 1 {
		shelves.sortedObjects = append(shelves.sortedObjects, objectMeta{Path: fmt.Sprintf("%s/n/%05d", depot.ShelfID("team"), i)})
	}
	shelves.mu.Unlock()
	if items, err := f.Shelf("team").List(t.Context(), "n/"); len(items) != 2*shelfPageSize+1 {
		t.Errorf("got %d names: %v", len(items), err)
	}
}

// sendNewTeam gives the depot a team of an administrator and a job, and returns its identity.
func (f *fixture) sendNewTeam(admin, job ssh.Signer) string {
	t := f.t
	//lint:ignore SA1019 released programs accept only X25519 keys
	teamKey, err := age.GenerateX25519Identity()
	must(t, err)
	limited := signerfile.FullAccessSigner(job.PublicKey())
	limited.Limits = &wire.SignerLimits{AllowedCommands: [][]string{{"true"}}, PublishableReleases: []string{"till"}}
	list := teamlist.List{TeamID: rand.Text(), VersionNumber: 1, TeamAgeKey: teamKey.Recipient().String(),
		Members: []teamlist.Member{
			{Name: "dana", Admin: true, Keys: []string{signerfile.FullAccessSigner(admin.PublicKey()).PublicKey}},
			{Name: "ci", Keys: []string{strings.TrimSpace(string(signerfile.Format([]wire.Signer{limited})))}},
		}}

	first, err := teamlist.SignList(list, memberKey{admin})
	must(t, err)
	inForce, err := teamlist.FromTrustedUpdate(teamlist.Update{FirstListDigest: first.Digest, HeadDigest: first.Digest, Lists: []teamlist.SignedFile{first.File}})
	must(t, err)
	must(t, f.SendMemberList(t.Context(), inForce.TeamListWithUpdate(inForce.InitialUpdate()).Format(), func(text []byte) ([]byte, error) {
		return artifact.Sign(text, f.signer, wire.NamespaceDepotTeam)
	}))
	return string(first.Digest)
}

func TestOnlyItsTeamWritesToShelf(t *testing.T) { // R52
	f := newFixture(t)
	dana, job, stranger := newSigner(t), newSigner(t), newSigner(t)
	shelf := f.Shelf(f.sendNewTeam(dana, job))
	f.sendNewTeam(stranger, newSigner(t))

	for i, step := range []struct {
		by       ssh.Signer
		do, name string
		works    bool
	}{
		{dana, "put", "dana", true}, {job, "put", "batches/1", true}, {job, "put", "releases/till/2", true}, {stranger, "put", "other", false},
		{job, "put", "releases/till2/1", false}, {job, "put", "other", false},
		{stranger, "delete", "dana", false}, {job, "delete", "dana", false}, {job, "delete", "batches/1", true}, {dana, "delete", "releases/till/2", true},
	} {
		reservation, err := f.Reserve(t.Context(), need(step.by, wire.NamespaceRoom, time.Hour, 1))
		must(t, err)
		if step.do == "put" {
			err = shelf.Put(t.Context(), reservation, step.name, []byte("x"), time.Time{})
		} else {
			if err := depot.DeleteMany(t.Context(), shelf, reservation, []string{step.name}); (err == nil) != step.works {
				t.Errorf("step %d, in bulk: %v", i, err)
			}
			err = shelf.Delete(t.Context(), reservation, step.name)
		}
		if (err == nil) != step.works {
			t.Errorf("step %d, %s %s: %v", i, step.do, step.name, err)
		}
	}

	if items, err := shelf.List(t.Context(), ""); len(items) != 1 || items[0].Name != "dana" {
		t.Errorf("want only dana's object, got %v, %v", items, err)
	}
}

func TestJobPrunesPastObjectsThatMemberCopied(t *testing.T) { // R53
	f := newFixture(t)
	job := newSigner(t)
	shelf := f.Shelf(f.sendNewTeam(newSigner(t), job))
	ofJob, err := f.Reserve(t.Context(), need(job, wire.NamespaceRoom, time.Hour, 1))
	must(t, err)

	const copied, own = "releases/till/1", "releases/till/2"
	must(t, shelf.Put(t.Context(), f.reservation(1), copied, []byte("x"), time.Time{}))
	must(t, shelf.Put(t.Context(), ofJob, own, []byte("x"), time.Time{}))

	wantStatus(t, depot.DeleteMany(t.Context(), shelf, ofJob, []string{copied, own}), http.StatusForbidden)
	if items, err := shelf.List(t.Context(), ""); len(items) != 1 || items[0].Name != copied {
		t.Errorf("got %v, %v; want only the member's copy", items, err)
	}
}

func TestDepotWithoutShelvesIsNamed(t *testing.T) {
	reservation := newFixture(t).reservation(1)
	old := httptest.NewTLSServer(http.NotFoundHandler())
	defer old.Close()

	client := depot.NewClient(old.URL, depot.PinOf(old.Certificate()), depot.Route{})
	defer client.Close()

	shelf := depot.BuiltIn{Client: client}.Shelf("team")
	_, listErr := shelf.List(t.Context(), "")
	_, getErr := shelf.Get(t.Context(), "a")
	for _, err := range []error{listErr, getErr, shelf.Put(t.Context(), reservation, "a", []byte("x"), time.Time{}), shelf.Delete(t.Context(), reservation, "a")} {
		if !errors.Is(err, depot.ErrTooOld) {
			t.Errorf("want the depot to be too old, got %v", err)
		}
	}
}
