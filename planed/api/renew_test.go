package api

import (
	"net/http/httptest"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/replica"
)

func TestOrderIsRenewedNextToReplicaWithoutProofs(t *testing.T) {
	w, dir := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute}), t.TempDir()
	sharedState, err := replica.OpenSharedState(t.Context(), w.store, dir)
	must(t, err)
	_, err = replica.Update(t.Context(), sharedState, "replica/old", func(r *admin.Replica) bool {
		*r = admin.Replica{Name: "old", State: admin.ReplicaServing, ReportedAt: wire.Time{Time: time.Now()}}
		return true
	})

	must(t, err)
	r := httptest.NewRequest("POST", "/", nil)
	r.SetPathValue("id", "job")
	r.Header.Set("Authorization", "Bearer "+w.creds["machine"])
	must(t, w.replica(dir, "new").api.renewOrderLease(&call{w: httptest.NewRecorder(), r: r}))
}
