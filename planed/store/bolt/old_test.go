package bolt

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// old unpacks a store that an old planed wrote.
func old(t testing.TB, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("testdata", name+".gz"))
	if err != nil {
		t.Fatal(err)
	}

	z, err := gzip.NewReader(bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}

	if b, err = io.ReadAll(z); err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(t.TempDir(), "plane.db")
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}

	return path
}

func formatOf(t *testing.T, path string) (n int) {
	t.Helper()
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	db.View(func(tx *bbolt.Tx) error {
		n = int(binary.BigEndian.Uint32(tx.Bucket(bucketMeta).Get(metaFormat)))
		return nil
	})
	return n
}

func TestFormat1StoreIsUpgraded(t *testing.T) {
	path := old(t, "format-1.db")
	if n := formatOf(t, path); n != 1 {
		t.Fatalf("the testdata has format %d", n)
	}

	now := time.Date(2026, 1, 2, 3, 10, 0, 0, time.UTC)
	s := open(t, path, Options{Now: func() time.Time { return now }})
	ctx := t.Context()
	who, err := s.Principal(ctx, secret.FromString("fs_dana").Digest(), now)
	if err != nil || who.Role != wire.RoleOwner {
		t.Fatalf("Principal: got who %v, error %v; want who.Role = wire.RoleOwner and no error", who, err)
	}

	if who, err = s.Principal(ctx, secret.FromString("ft_ci").Digest(), now); err != nil || who.Person != "mo" {
		t.Fatalf(`Principal: got who %v, error %v; want who.Person = "mo" and no error`, who, err)
	}

	const id = "m_huovvdtw6erztt6xflpg2fxxua"
	if m, err := s.Machine(ctx, id); err != nil || m.Owner != "mo" || m.Name != "box" {
		t.Fatalf(`Machine: got %+v, error %v; want Owner = "mo", Name = "box" and no error`, m, err)
	}

	by := machine.Requester{AuditActor: "person:dana", Person: "dana", HasOwnerRole: true, SessionDigest: secret.FromString("fs_dana").Digest()}
	if did, err := s.ChangePerson(ctx, store.PersonChange{By: by, At: now, PersonName: "mo", Lock: true}); err != nil || did.EndedSessions != 1 || len(did.RevokedTokens) != 1 {
		t.Fatalf("ChangePerson: got did %v, error %v; want did.EndedSessions = 1, 1 entry in did.RevokedTokens and no error", did, err)
	}

	if problems, err := s.Verify(ctx); err != nil || len(problems) > 0 {
		t.Fatalf("Verify: got problems %v, error %v; want no problems and no error", problems, err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	// The upgrade must raise the file's format, so that an old planed refuses the file. An old planed would ignore
	// that a person is locked.
	if n := formatOf(t, path); n != format {
		t.Fatalf("the format is %d", n)
	}
}

func TestMissingBucketIsCreated(t *testing.T) {
	path := filepath.Join(t.TempDir(), "plane.db")
	open(t, path, Options{Create: true}).Close()
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}

	err = db.Update(func(tx *bbolt.Tx) error { return tx.DeleteBucket(bucketToken) })
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}

	s := open(t, path, Options{})
	if _, err := s.Tokens(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// No machine in an old store has presented a gate token yet.
func TestFormat2StoreSupportsRotation(t *testing.T) { // R26
	path := old(t, "format-2.db")
	if n := formatOf(t, path); n != 2 {
		t.Fatalf("the testdata has format %d", n)
	}

	now := time.Date(2026, 1, 2, 3, 20, 0, 0, time.UTC)
	s := open(t, path, Options{Now: func() time.Time { return now }})
	ctx := t.Context()

	const id = "m_rght2xwcprzortycik7mfmcnxm"
	if m, err := s.Machine(ctx, id); err != nil || m.Name != "old" || m.GateTokenVersion != 0 || m.Credential.StagedSecret.IsZero() {
		t.Fatalf("Machine: got %+v, error %v; want the machine old with its staged credential and no gate version", m, err)
	}

	if p, _, err := s.Persons(ctx, now); err != nil ||
		!slices.ContainsFunc(p, func(p store.PersonInfo) bool { return p.Name == "mo" && !p.LockedAt.IsZero() }) {
		t.Fatalf("Persons: got %+v, error %v; want mo locked", p, err)
	}

	steer := func(f func(*rotation.State) ([]audit.Event, error)) {
		t.Helper()
		if _, err := s.UpdateRotation(ctx, wire.MaterialGate, secret.Digest{}, f); err != nil {
			t.Fatal(err)
		}
	}

	first := rotation.VersionDigest{Version: 1, Digest: secret.FromString("fg_first").Digest()}
	steer(func(st *rotation.State) ([]audit.Event, error) { return st.AdoptLocalValues(first, nil, now) })
	steer(func(st *rotation.State) ([]audit.Event, error) {
		return st.Start(rotation.StartRequest{By: "person:dana"}, now)
	})

	tally, _ := s.TallyMachinesByVersion(t.Context(), wire.MaterialGate, func(v int64) bool { return v == 2 }, nil)
	if tally.OnTargetVersion != 0 || tally.Behind != tally.Total || tally.Total < 2 {
		t.Fatalf("TallyMachinesByVersion: got %+v, want tally.OnTargetVersion = 0, tally.Behind = %v and tally.Total at least 2", tally, tally.Total)
	}

	if problems, err := s.Verify(ctx); err != nil || len(problems) > 0 {
		t.Fatalf("Verify: got problems %v, error %v; want no problems and no error", problems, err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if n := formatOf(t, path); n != format {
		t.Fatalf("the format is %d", n)
	}
}

// The JSON field names in a record are part of format 4. Some of them come from types in core/protocol/wire that machine.Reported
// uses. A change to those types must not make data in old files unreadable.
func TestFormat4RecordKeepsReports(t *testing.T) {
	r, _, err := kvstore.DecodeMachine("m_aaaaaaaaaaaaaaaaaaaaaaaaaa",
		[]byte(`{"index":3,"owner":"mo","admitted_at":"2026-01-02T03:04:05Z","credential":{"generation":1,"current":"`+
			strings.Repeat("0", 64)+`","issued_at":"2026-01-02T03:04:05Z"},
		"told":{"instance":"a","seq":9,"body":"AQAAAAAAAAAAAAAAAAAAAA==","said":"stopping","reason":"update","since":"2026-01-02T03:10:00.123456789Z","boot":"b","version":"1.4.0","os":"linux",
		"arch":"amd64","scope":"user","service_manager":"systemd","blockers":[{"code":"clock_skew","severity":"warn","detail":"d","remedy":"r","since":"2026-01-02T03:11:00.5Z"}],
		"probed_at":"2026-01-02T03:12:00Z"},"held":{"url":2,"trust":1}}`))
	if err != nil {
		t.Fatal(err)
	}

	at := func(minute, ns int) time.Time { return time.Date(2026, 1, 2, 3, minute, 0, ns, time.UTC) }
	want := machine.Reported{
		AgentInstance:  "a",
		CheckInSeq:     9,
		BodyDigest:     machine.BodyDigest{1},
		SaidLifecycle:  wire.ReportedStopping,
		StopReason:     wire.ReasonUpdate,
		LifecycleSince: at(10, 123456789),
		BootID:         "b",
		Version:        "1.4.0", OS: "linux", Arch: "amd64", Scope: "user", ServiceManager: "systemd",
		Blockers: []wire.Blocker{
			{Code: "clock_skew", Severity: wire.SeverityWarn, Detail: "d", Remedy: "r", Since: wire.TimeOrNil(at(11, 5e8))},
		},
		ProbedAt: at(12, 0),
	}
	if !reflect.DeepEqual(r.Reported, want) || r.MaterialVersions != (machine.MaterialVersions{URL: 2, Trust: 1}) {
		t.Errorf("decoded record: got Reported %+v, MaterialVersions %+v; want the stored report, with URL version 2 and trust version 1", r.Reported, r.MaterialVersions)
	}
}

// The released planed cannot open a store with a newer format. To keep the store usable for it, the format is raised
// to formatPruned only when audit entries are removed.
func TestOnlyRemovalOfAuditEntriesRaisesFormat(t *testing.T) {
	path := filepath.Join(t.TempDir(), "plane.db")
	for _, want := range []int{format, formatPruned, formatPruned} {
		s, err := Open(path, Options{Create: true})
		if err != nil {
			t.Fatal(err)
		}

		_, err = s.Admit(t.Context(), machine.Admission{
			By:               machine.Requester{AuditActor: "person:dana", Person: "dana"},
			Installation:     secret.New("").Digest(),
			CredentialDigest: secret.New("").Digest(),
		}, time.Now())
		if err != nil {
			t.Fatal(err)
		}

		if want == formatPruned {
			all, err := s.Audit(t.Context(), store.AuditFilter{})
			if err != nil {
				t.Fatal(err)
			}
			if n, err := s.PruneAudit(t.Context(), store.AuditPrune{FirstExportedSeq: 1, Through: audit.HeadAt(all.Entries[0]), At: time.Now()}); n != 1 || err != nil {
				t.Fatalf("PruneAudit: got %v, error %v; want 1 entry removed", n, err)
			}
		}

		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if got := formatOf(t, path); got != want {
			t.Errorf("format %d, want %d", got, want)
		}
	}
}

// A store of an older planed does not contain the size of its audit log.
func TestSizeOfOldAuditLogIsEstimated(t *testing.T) {
	path := filepath.Join(t.TempDir(), "plane.db")
	s := open(t, path, Options{Create: true})
	for range 5 {
		_, err := s.Admit(t.Context(), machine.Admission{
			By:               machine.Requester{AuditActor: "person:dana", Person: "dana"},
			Installation:     secret.New("").Digest(),
			CredentialDigest: secret.New("").Digest(),
		}, time.Now())
		if err != nil {
			t.Fatal(err)
		}
	}

	want := s.Stats()
	s.Close()
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}

	err = db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(bucketMeta).Delete(metaAuditSize) })
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}

	if got := open(t, path, Options{}).Stats(); want.AuditEntries != 5 || got.AuditEntries != 5 || got.AuditBytes != want.AuditBytes {
		t.Errorf("%d entries of %d bytes, want %d of %d", got.AuditEntries, got.AuditBytes, want.AuditEntries, want.AuditBytes)
	}
}
