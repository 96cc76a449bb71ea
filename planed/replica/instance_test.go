package replica

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
)

func TestStoppedReplicaWaitsForNothing(t *testing.T) {
	now := time.Now()
	for state, want := range map[string]int{admin.ReplicaServing: 1, admin.ReplicaStopped: 0} {
		report := admin.Replica{State: state, ReportedAt: wire.Time{Time: now}, WaitingFor: []string{"a repair: the store is overloaded"}}
		if got := withoutStaleClaims(report, now); got.State != state || len(got.WaitingFor) != want {
			t.Errorf("got the state %s, waiting for %q; want %s and %d reasons", got.State, got.WaitingFor, state, want)
		}
	}
}
