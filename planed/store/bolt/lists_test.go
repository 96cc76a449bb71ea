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

	"fleet.example/fleet/core/quickjson"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store/storetest"
)

func TestRecordGetsQuickDecoder(t *testing.T) {
	key := secret.New("fm_").Digest()
	r, _ := machine.New(wire.NewMachineID(), machine.Admission{Credential: key, Labels: map[string]string{"env": "prod"}}, storetest.Base)
	body := storetest.Running("disk_floor")
	body.Capacity, body.Have = &wire.Capacity{Load: 0.5}, map[string]int64{wire.MaterialURL: 1}
	r.Hear(machine.Check{Presented: machine.Bearer(key), Digest: machine.DigestBody(nil), At: storetest.Base}, &body)
	if b := encode(r, 1); len(r.Told.Blockers) != 1 || !quickjson.Try(b, new(record)) {
		t.Errorf("%s", b)
	}
}

func TestSearchSkipsOldAuditEntries(t *testing.T) {
	var times auditTimes
	for span, age := range []time.Duration{time.Hour, time.Hour, 0, time.Hour} {
		times.noteRecord(string(bucketAudit), mustJSON(audit.Link(wire.AuditHead{Seq: uint64(span) * auditSpan}, audit.Event{At: storetest.Base.Add(-age)})))
	}
	for from, want := range map[uint64]uint64{1: 2 * auditSpan, 2*auditSpan + 5: 2*auditSpan + 5, 3 * auditSpan: 4 * auditSpan} {
		if got := times.skip(from, storetest.Base); got != want {
			t.Errorf("from %d: got %d, want %d", from, got, want)
		}
	}
}

func TestVerifyFindsLostPage(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	verify := func() string {
		s, err := Open(path, Options{Create: true, Offline: true, Unloaded: true})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		return fmt.Sprint(s.Verify(t.Context()))
	}
	if got := verify(); got != "[] <nil>" {
		t.Fatal(got)
	}
	file, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	pages := survey{file: bytes.NewReader(file), pageSize: uint64(os.Getpagesize())}
	freeCount := file[u64(pages.newestMeta()[32:])*pages.pageSize+10:]
	binary.NativeEndian.PutUint16(freeCount, uint16(u16(freeCount)-1))
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := verify(); !strings.Contains(got, "is neither used nor free") {
		t.Error(got)
	}
}
