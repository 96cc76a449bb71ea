package order

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestMachineTellsRestoredPlaneWhatRan(t *testing.T) {
	onBench(t, func(b bench) {
		ask := func(id string) []string {
			now := time.Now()
			return b.offer(wire.OrderOffer{
				OutcomeRecalls: []wire.OrderRecall{{ID: id, SubmittedAt: wire.Time{Time: now}, ExpiresAt: wire.Time{Time: now.Add(time.Hour)}}},
			})
		}

		b.hand("ran", ordinary)
		b.sessionOf("ran").state = wire.SessionExited
		b.awaitStable()
		b.hand("runs", ordinary)
		b.expect(ask("ran"), "ran done 0")
		b.expect(ask("runs"), "runs running")
		b.expect(ask("other"), "other refused not_run")

		b.r.JournalLostAt = time.Now()
		b.expect(ask("other"), "other refused journal_lost")
		if len(b.sessions) != 2 {
			t.Errorf("the machine has %d sessions", len(b.sessions))
		}
	})
}
