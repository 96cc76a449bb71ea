package batch

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"net/http"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
	"fleet.example/fleet/core/workstation/teamdir"
)

// oneRecord is a shelf that has the same record for every batch.
type oneRecord struct {
	depot.Shelf
	sealed []byte
}

func (s oneRecord) Get(context.Context, string) ([]byte, error) { return s.sealed, nil }

func (s oneRecord) List(_ context.Context, prefix string) ([]depot.ShelfItem, error) {
	return []depot.ShelfItem{{Name: prefix + "record", Size: int64(len(s.sealed))}}, nil
}

type shelfOnly struct {
	depot.Storage
	shelf depot.Shelf
}

func (s shelfOnly) Shelf(string) depot.Shelf { return s.shelf }

func TestRetryRefusesRecordOfRemovedKey(t *testing.T) { // R52
	id := wire.NewMachineID()
	record, fingerprint := signedRecord(t, 0, func(m *teamRecord) { m.SelectedMachines[0].ID = id })
	public, _ := ssh.NewPublicKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)).Public())

	teamKey, err := depot.NewAgeKey()
	if err != nil {
		t.Fatal(err)
	}

	sealed, err := depot.Seal([]string{teamKey.PublicKey()}, record)
	if err != nil {
		t.Fatal(err)
	}

	expired := wire.OrderRecord{Batch: "b", ID: "o", Machine: id, Submitter: "dana", State: wire.OrderExpired, ExpiresAt: wire.Time{Time: recordExpiry}}
	found := &FoundOrders{Batch: &wire.Batch{ID: "b", Submitter: "dana"}, Orders: []wire.OrderRecord{expired}}
	plane := statetest.ClientWithHandler(t, func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(wire.Orders{Schema: wire.SchemaOrders, Orders: found.Orders})
	})
	member := teamWith(fingerprint, "")
	member.People[0].Keys[0].SignerLine = signerfile.FullAccessSigner(public).PublicKey

	for want, team := range map[string]*teamdir.View{"": member, wire.OrderNotAllowed: teamWith("", fingerprint)} {
		p := statetest.NewPlaneInTeam(t, wire.Machine{ID: id})
		*p.Team() = *team
		c := &Client{Finder: NewFinder(p, plane, discardedNotes{})}
		c.CachedCallerName = "dana"
		c.Depot = &localstate.Depot{Storage: shelfOnly{shelf: oneRecord{sealed: sealed}}, DecryptionKey: teamKey}
		retry, err := c.PlanRetry(t.Context(), &RetryScope{selected: found, wholeBatch: found}, RetryOptions{})
		if fault.CodeOf(err) != want || (err == nil && len(retry.Request.Jobs) != 1) {
			t.Errorf("got %+v, %v; want code %q", retry, err, want)
		}
	}
}
