package bolt

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store/kvstore"
	"fleet.example/fleet/planed/store/storetest"
)

func TestSearchSkipsOldAuditEntries(t *testing.T) {
	var times auditTimeIndex
	for span, age := range []time.Duration{time.Hour, time.Hour, 0, time.Hour} {
		times.recordFromBucket(string(bucketAudit),
			kvstore.EncodeAuditEntry(audit.NextEntry(wire.AuditHead{Seq: uint64(span) * auditSpan}, audit.Event{At: storetest.Base.Add(-age)})))
	}
	for from, want := range map[uint64]uint64{1: 2 * auditSpan, 2*auditSpan + 5: 2*auditSpan + 5, 3 * auditSpan: 4 * auditSpan} {
		if got := times.skipOlderSpans(from, storetest.Base); got != want {
			t.Errorf("from %d: got %d, want %d", from, got, want)
		}
	}
}

func TestVerifyFindsLostPage(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	verify := func() string {
		s, err := Open(path, Options{Create: true, Offline: true, SkipLoadingMachines: true})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		return fmt.Sprint(s.Verify(t.Context()))
	}

	if got := verify(); got != "[] <nil>" {
		t.Fatalf(`verify: got %q, want "[] <nil>"`, got)
	}

	file, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	pages := pageCheck{file: bytes.NewReader(file), pageSize: uint64(os.Getpagesize())}
	freeCount := file[u64(pages.newestMeta()[32:])*pages.pageSize+10:]
	binary.NativeEndian.PutUint16(freeCount, uint16(u16(freeCount)-1))
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}

	if got := verify(); !strings.Contains(got, "is neither used nor free") {
		t.Errorf(`verify: got %q, want text containing "is neither used nor free"`, got)
	}
}
