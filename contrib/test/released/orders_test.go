//go:build integration

package released

import (
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
)

// After a rollback, a released planed opens a store that contains orders. These must still be waiting
// after the released planed has used the store.
func TestReleasedPlanedOpensStoreWithOrders(t *testing.T) {
	planed, data := Latest.Need(t).Planed(), filepath.Join(t.TempDir(), "data")
	run := func(args ...string) {
		t.Helper()
		if out, err := exec.CommandContext(t.Context(), planed, append(args, "--data", data)...).CombinedOutput(); err != nil {
			t.Fatalf("planed %v: %v: %s", args, err, out)
		}
	}

	run("init", "--url", "https://127.0.0.1:8443", "--owner", "dana")
	open := func() *bolt.Store {
		t.Helper()
		s, err := bolt.Open(filepath.Join(data, "plane.db"), bolt.Options{})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}

	s, by, now := open(), machine.Requester{AuditActor: "person:dana", Person: "dana", HasOwnerRole: true}, time.Now()
	m, err := s.Admit(t.Context(), machine.Admission{By: by, Installation: secret.New("").Digest(), CredentialDigest: secret.New("fm_").Digest()}, now)
	if err != nil {
		t.Fatal(err)
	}

	sub := &wire.OrderSubmission{MachineID: m.Row.ID, ID: "a", ExpiresAt: wire.Time{Time: now.Add(time.Hour)}, SealedOrder: []byte("text")}
	if _, _, err := s.SubmitOrder(t.Context(), sub, by, now); err != nil {
		t.Fatal(err)
	}

	expired := *sub
	expired.ID = "dismissed"
	expired.ExpiresAt.Time = now.Add(-time.Minute)
	if _, _, err := s.SubmitOrder(t.Context(), &expired, by, now.Add(-time.Hour)); err != nil {
		t.Fatal(err)
	}

	if n, err := s.DismissFailedOrders(t.Context(), wire.Dismissal{All: true}, by, now); n != 1 || err != nil {
		t.Fatalf("DismissFailedOrders: got %v, error %v; want 1 order and no error", n, err)
	}

	paced := *sub
	paced.ID = "b"
	about := &wire.BatchAbout{Kind: wire.KindRelease, All: true, Release: &wire.ReleaseMark{Name: "till", Version: "v1", Number: 1}}
	batch := &wire.BatchSubmission{BatchID: "b", About: about, Pacing: wire.Pacing{Canary: 1}, Orders: []wire.OrderSubmission{paced}}
	if _, err := s.SubmitBatch(t.Context(), batch, by, now); err != nil {
		t.Fatal(err)
	}

	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	run("check")
	run("recover-owner") // writes to the store
	s = open()
	defer s.Close()

	all, _, err := s.Orders(t.Context(), store.OrderFilter{Limit: 9, Now: now}, by)
	if err != nil || len(all) != 3 || !all[1].Extra.FailureResolved || all[0].State != wire.OrderWaiting ||
		all[0].Extra.Batch != "b" || all[2].State != wire.OrderWaiting {
		t.Errorf("Orders: got all %v, error %v; want a waiting order of batch b, a resolved one and another waiting one", all, err)
	}

	if found, err := s.Releases(t.Context(), by, now); err != nil || len(found.Releases) != 1 || len(found.LatestOrders) != 1 {
		t.Errorf("Releases: got found %v, error %v; want 1 entry in found.Releases, 1 entry in found.LatestOrders and no error", found, err)
	}
	if problems, err := s.Verify(t.Context()); err != nil || len(problems) > 0 {
		t.Errorf("Verify: got problems %v, error %v; want no problems and no error", problems, err)
	}
}
