package follow

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestWatchNamesPacedBatchAhead(t *testing.T) {
	for _, c := range []struct {
		name          string
		waitsFor      []string
		age           time.Duration
		ownKind       string
		names, repair int
	}{
		{"paced", []string{wire.OrderWaitsSlot}, time.Minute, wire.KindRun, 1, 1},
		{"canary", []string{wire.OrderWaitsCanary}, time.Minute, wire.KindRun, 1, 1},
		{"an update has no --repair", []string{wire.OrderWaitsSlot}, time.Minute, wire.KindUpdate, 1, 0},
		{"not paced", []string{wire.OrderWaitsCheckIn}, time.Minute, wire.KindRun, 0, 0},
		{"scheduled", []string{wire.OrderNotBefore, wire.OrderWaitsCanary}, time.Minute, wire.KindRun, 0, 0},
		{"later", []string{wire.OrderWaitsSlot}, -time.Minute, wire.KindRun, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeFleet(wire.OrderWaitsTurn)
				f.orders[0].Kind = c.ownKind
				f.others = []wire.OrderRecord{
					{ID: "roll", Batch: "roll", Submitter: "mo", WaitsFor: c.waitsFor, SubmittedAt: wire.Time{Time: time.Now().Add(-c.age)}},
				}
				f.after(time.Minute, func() { f.end(0, 0) })

				got := f.watch(t.Context(), false).errOut
				if strings.Count(got, "fleet order show mo:roll") != c.names || strings.Count(got, "--repair") != c.repair {
					t.Errorf("got %q, want the batch %d times and --repair %d times", got, c.names, c.repair)
				}
			})
		})
	}
}
