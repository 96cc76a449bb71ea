package api

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// pieces is a ResponseWriter that records the length of the longest write.
type pieces struct {
	*httptest.ResponseRecorder
	longest int
}

func (p *pieces) Write(b []byte) (int, error) {
	p.longest = max(p.longest, len(b))
	return p.ResponseRecorder.Write(b)
}

// Many slow clients can read the audit log at the same time, so the plane must not hold a whole response in memory.
func TestAuditLogIsSentInPieces(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	for i := range 2*auditChunkSize + 10 {
		labels := &store.LabelChange{Set: map[string]string{"a": strconv.Itoa(i)}}
		for k := range naming.MaxLabels - 1 {
			labels.Set[strings.Repeat("k", 50)+strconv.Itoa(k)] = strings.Repeat("v", 50) + strconv.Itoa(i)
		}
		_, err := w.store.EditMachine(t.Context(), w.id, store.MachineChange{By: machine.Requester{AuditActor: "person:owner", HasOwnerRole: true}, At: w.clock.Now(), Label: labels})
		must(t, err)
	}

	all, err := w.store.Audit(t.Context(), store.AuditFilter{})
	must(t, err)
	for _, limit := range []int{1, auditChunkSize - 1, auditChunkSize, auditChunkSize + 1, 2 * auditChunkSize, maxAuditPageSize} {
		r := httptest.NewRequest("GET", wire.PathAudit+"?limit="+strconv.Itoa(limit), nil)
		r.Header.Set("Authorization", "Bearer "+w.creds["token:read"])
		rec := &pieces{ResponseRecorder: httptest.NewRecorder()}
		w.h.ServeHTTP(rec, r)
		var got wire.Audit
		must(t, json.Unmarshal(rec.Body.Bytes(), &got))
		if want := all.Entries[:min(limit, len(all.Entries))]; rec.Code != http.StatusOK || got.Head != all.Head || !reflect.DeepEqual(got.Entries, want) {
			t.Errorf("limit %d: status %d with %d entries, want %d", limit, rec.Code, len(got.Entries), len(want))
		}

		if rec.longest > 64<<10 {
			t.Errorf("limit %d: %d bytes were written at once", limit, rec.longest)
		}
	}
}
