package notify

import (
	"context"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func (p *plane) overview(context.Context) (doc wire.Overview, _ error) {
	p.locked(func() { doc = p.facts })
	return doc, nil
}

func (p *plane) setFacts(doc wire.Overview) { p.locked(func() { p.facts = doc }) }

func TestProblemOfServerIsReportedOnceAndResolved(t *testing.T) {
	withPlane(t, func(p *plane) {
		const summary = "the server's disk has only 9MiB free"
		p.setFacts(wire.Overview{LowDisk: &wire.LowDisk{FreeBytes: 9 << 20}})
		p.expect(time.Minute, summary)
		p.stop()
		p.start()

		for range 5 {
			p.setFacts(wire.Overview{LowDisk: &wire.LowDisk{FreeBytes: 8 << 20}})
			p.expect(5 * time.Minute)
			p.setFacts(wire.Overview{})
			p.expect(5 * time.Minute)
		}
		p.expect(time.Hour, "resolved: "+summary)
	})
}

func TestFirstBackupHasTimeToFinish(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.setFacts(wire.Overview{Backup: &wire.BackupState{Overdue: true}})
		p.expect(9 * time.Minute)
		p.expect(3*time.Minute, "the server has no backup")
	})
}

func TestEndOfKeyIsNotReportedAsResolved(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.setFacts(wire.Overview{ExpiringKeys: []wire.ExpiringKey{{Person: "ci", Until: wire.Time{Time: time.Now().Add(time.Hour)}}}})
		p.expect(time.Hour, "ci's key expires at 2000-01-01 01:00:00 UTC")
		p.setFacts(wire.Overview{})
		p.expect(time.Hour)
	})
}

func TestDeadDepotIsReportedInNextRound(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.expect(15 * time.Second)
		p.locked(func() { p.facts.Depot = &wire.DepotHealth{Failure: wire.DepotStopped} })
		p.expect(10*time.Second, "the depot is down: depotd is not running")
	})
}

func TestMainDestinationIsToldOfEachFailingOne(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.locked(func() { p.facts.FailingDestinations = []string{"customer=b"} })
		p.expect(4*time.Minute, "the plane cannot deliver the alerts for customer=b")
		p.locked(func() { p.facts.FailingDestinations = []string{"customer=b", "customer=c"} })
		p.expect(4*time.Minute, "the plane cannot deliver the alerts for customer=c")
	})
}
