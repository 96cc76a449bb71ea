package bolt

import (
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
