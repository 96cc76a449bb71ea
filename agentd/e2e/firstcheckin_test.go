//go:build integration

package e2e

import (
	"sync"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestIdentitySaysThatFirstCheckInIsUnderWay(t *testing.T) { // R5
	t.Parallel()
	m, p, _ := installed(t)
	m.startAndAwaitCheckIn()
	m.waitFor("the machine's record", func() bool { return m.stored("row.json") != "" })
	m.kill()

	p.Lock() // the plane answers nothing
	release := sync.OnceFunc(p.Unlock)
	defer release()
	m.start()
	client := m.client()
	id, err := client.Identity(ctx(t))
	checkInEnded := m.status().LastCheckIn != nil // on a slow computer, it can time out
	release()
	if err != nil || id.ConfirmedRow.Fresh || !id.ConfirmedRow.FirstCheckInPending && !checkInEnded {
		t.Fatalf("got %+v, error %v; want a stale record with the first check-in under way", id, err)
	}

	m.waitForStatus("the end of the check", func(s wire.AgentStatus) bool { return s.LastCheckIn != nil })
	id, err = client.Identity(ctx(t))
	if err != nil || id.ConfirmedRow.FirstCheckInPending {
		t.Errorf("Identity: got %+v, error %v; want id.ConfirmedRow.FirstCheckInPending = false and no error", id, err)
	}
}
