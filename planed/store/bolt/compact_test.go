package bolt

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

func TestBackupShrinksAfterAuditLogIsPruned(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	ctx := t.Context()
	s, err := Open(filepath.Join(t.TempDir(), "plane.db"), Options{Create: true, Offline: true})
	check(err)
	defer s.Close()

	check(s.submitWithTimeout(ctx, func(t *tx) error {
		t.SetCounter(kvstore.Orders, 7)
		for range 4000 {
			t.AppendAudit(audit.Event{At: time.Now(), Actor: "plane", Action: "order.end", Subject: strings.Repeat("x", 1000)})
		}
		return nil
	}))

	check(s.submitWithTimeout(ctx, func(t *tx) error { return t.pruneAudit(1, 3990) }))
	file, err := os.Create(filepath.Join(t.TempDir(), "backup.db"))
	check(err)
	defer file.Close()

	check(errors.Join(s.Backup(ctx, file), CompactAndMarkBackup(file.Name(), time.Now(), store.RootCertInfo{})))
	if info, _ := file.Stat(); info.Size() > 1<<20 {
		t.Errorf("the backup has %d bytes", info.Size())
	}

	restored, err := Open(file.Name(), Options{AllowBackup: true, Offline: true})
	check(err)
	defer restored.Close()
	problems, err := restored.Verify(ctx)
	check(err)
	log, err := restored.Audit(ctx, store.AuditFilter{})
	check(err)
	orders, err := kvstore.RunWithResult(ctx, restored.submitWithTimeout, func(t *tx) (uint64, error) { return t.Counter(kvstore.Orders), nil })
	if len(problems) > 0 || len(log.Entries) != 10 || orders != 7 {
		t.Errorf("got %d entries, the counter %d and the problems %q: %v", len(log.Entries), orders, problems, err)
	}
}
