package rollback

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store"
)

var testKey = []byte("key")

// fakeStore is an audit log with a timeline.
type fakeStore struct {
	entries []wire.AuditEntry
	epoch   int64
	noted   int
	err     error
}

// logOf returns a log with one entry for each letter.
func logOf(letters string) (entries []wire.AuditEntry) {
	head := audit.Genesis
	for _, letter := range letters {
		entries = append(entries, audit.NextEntry(head, audit.Event{Action: string(letter)}))
		head = audit.HeadAt(entries[len(entries)-1])
	}
	return entries
}

func (s *fakeStore) Audit(_ context.Context, f store.AuditFilter) (wire.Audit, error) {
	return wire.Audit{Entries: slices.DeleteFunc(slices.Clone(s.entries), func(e wire.AuditEntry) bool { return e.Seq <= f.AfterSeq })}, s.err
}

func (s *fakeStore) AuditHead(context.Context) (wire.AuditHead, error) {
	return audit.HeadAt(s.entries[len(s.entries)-1]), s.err
}

func (s *fakeStore) Timeline(context.Context) (store.Timeline, error) {
	return store.Timeline{EpochMilli: s.epoch}, s.err
}

func (s *fakeStore) RecordRollback(_ context.Context, e store.RollbackEvidence, _ time.Time) (bool, error) {
	s.noted++
	s.epoch = e.Epoch + 1
	return true, nil
}

func watchOf(s *fakeStore) *Detector {
	return &Detector{Store: s, ReceiptMACKey: testKey, Log: hclog.NewNullLogger()}
}

func TestOnlyAuthenticReceiptForLostEntryIsEvidence(t *testing.T) { // R55
	issued, err := watchOf(&fakeStore{entries: logOf("abc"), epoch: 5}).RecentReceipt(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	forged := receipt{5, wire.AuditHead{Seq: 99}}.encode([]byte("another key"))
	for name, c := range map[string]struct {
		store   fakeStore
		receipt string
		alarms  int
	}{
		"unchanged":                    {fakeStore{entries: logOf("abc"), epoch: 5}, issued, 0},
		"grown":                        {fakeStore{entries: logOf("abcde"), epoch: 5}, issued, 0},
		"pruned up to the head":        {fakeStore{entries: logOf("abcde")[3:], epoch: 5}, issued, 0},
		"pruned beyond the head":       {fakeStore{entries: logOf("abcde")[4:], epoch: 5}, issued, 0},
		"restored":                     {fakeStore{entries: logOf("ax"), epoch: 6}, issued, 0},
		"forged":                       {fakeStore{entries: logOf("abc"), epoch: 5}, forged, 0},
		"no receipt":                   {fakeStore{entries: logOf("abc"), epoch: 5}, wire.NoReceipt, 0},
		"rolled back":                  {fakeStore{entries: logOf("ab"), epoch: 5}, issued, 1},
		"rolled back and grown":        {fakeStore{entries: logOf("abxyz"), epoch: 5}, issued, 1},
		"rolled back and pruned":       {fakeStore{entries: logOf("abxyz")[3:], epoch: 5}, issued, 1},
		"rolled back before a restore": {fakeStore{entries: logOf("a")}, issued, 1},
	} {
		for range 2 { // on two replicas
			if err := watchOf(&c.store).CheckReceipt(t.Context(), c.receipt, "client"); err != nil {
				t.Fatal(err)
			}
		}
		if c.store.noted != c.alarms {
			t.Errorf("%s: %d alarms, want %d", name, c.store.noted, c.alarms)
		}
	}
}

func TestReplicaKeepsItsEvidenceThroughOutage(t *testing.T) {
	s := &fakeStore{entries: logOf("abc")}
	w := watchOf(s)
	issued, _ := w.RefreshReceipt(t.Context())

	s.err = store.ErrStorage
	if _, err := w.RefreshReceipt(t.Context()); err == nil || w.CheckReceipt(t.Context(), issued, "client") == nil {
		t.Error("want errors while the store is down, so that witnesses keep their receipts")
	}

	s.err, s.entries = nil, logOf("abxy")
	for range 3 {
		w.RefreshReceipt(t.Context())
	}

	if s.noted != 1 {
		t.Errorf("%d alarms after the failover, want 1", s.noted)
	}
}

func FuzzParseReceipt(f *testing.F) {
	f.Add(receipt{1, audit.Genesis}.encode(testKey))
	f.Add(strings.Repeat("\n", wire.ReceiptLen))
	f.Fuzz(func(t *testing.T, text string) {
		if r, ok := parseReceipt(testKey, text); ok && r.encode(testKey) != text {
			t.Errorf("accepted %q, which the plane would not issue", text)
		}
	})
}
