package notify

import (
	"os"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func (p *plane) setOffline(offline bool) { p.locked(func() { p.offline = offline }) }

func (p *plane) reject(events ...string) { p.locked(func() { p.rejects = events }) }

const twoWarnings = "2 machines have the warning health_failing: k000, k001"

func TestAlertsArriveSoonAfterReceiverReturns(t *testing.T) {
	for _, outage := range []time.Duration{time.Minute, 12 * time.Minute, 11 * time.Hour} {
		withPlane(t, func(p *plane) {
			p.restartGrouped()
			p.setOffline(true)
			p.spread(unhealthy, 0, p.kiosks(2))
			p.expect(time.Minute)
			p.set("k000", unhealthy|cloned)
			p.expect(outage)
			p.setOffline(false)
			p.expect(2*time.Minute, twoWarnings, "two machines seem to use the credential of k000")
		})
	}
}

func TestRejectedMessagesDelayNoNewOne(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.restartGrouped()
		p.reject(wire.NotifyManyWarnings, wire.NotifyProblem, wire.NotifyOrderFailed)
		kiosks := p.kiosks(4)
		p.spread(unhealthy, 0, kiosks[:2])
		p.setFacts(wire.Overview{LowDisk: new(wire.LowDisk)})
		p.end("a", wire.OrderExpired, nil)
		p.expect(12 * time.Minute)
		p.spread(cloned, 0, kiosks[2:])
		p.expect(10*time.Second, "2 machines seem to be cloned: k002, k003")
	})
}

func TestRejectedMessageHoldsOnlyWhatContradictsIt(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.restartGrouped()
		p.reject(wire.NotifyManyWarnings, wire.NotifyBlocked)
		p.spread(unhealthy, 0, p.kiosks(2))
		p.expect(time.Minute)
		p.set("k000", blocked)
		p.expect(10 * time.Minute)
		p.set("k000", blocked|cloned)
		p.expect(2*time.Minute, "two machines seem to use the credential of k000")
		p.expect(11 * time.Hour)
		p.reject()
		p.expect(2*time.Minute, twoWarnings, "k000 is blocked: disk_floor", "k000 no longer has the warning health_failing")
	})
}

func TestRejectedMessageHoldsNothingForever(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.restartGrouped()
		p.reject(wire.NotifyManyWarnings)
		p.spread(unhealthy, 0, p.kiosks(2))
		p.expect(time.Minute)
		p.set("k000", 0)
		p.expect(12*time.Hour, "k000 no longer has the warning health_failing")
		p.reject()
		p.expect(10 * time.Minute) // the group's warning is no longer true
	})
}

func TestTwoRejectedMessagesDoNotBlockGroup(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.restartGrouped()
		p.reject(wire.NotifyBlocked, wire.NotifyClone)
		p.kiosks(2)
		p.set("k000", blocked)
		p.set("k001", cloned)
		p.expect(30 * time.Minute)
		p.set("k000", blocked|unhealthy)
		p.set("k001", cloned|unhealthy)
		p.expect(5*time.Minute, twoWarnings)
	})
}

func TestHeldMachineDoesNotHoldOthersWithSameCause(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.restartGrouped()
		kiosks := p.kiosks(4)
		p.spread(unhealthy, 0, kiosks[:2])
		p.expect(time.Minute, twoWarnings)
		p.reject(wire.NotifyManyWarnings)
		p.spread(unhealthy, 0, kiosks[2:])
		p.expect(20 * time.Minute)
		p.set("k002", 0)
		p.expect(5 * time.Minute)
		p.spread(0, 0, kiosks[:2])
		p.expect(5*time.Minute, "2 machines no longer have the warning health_failing: k000, k001")
	})
}

// Such a notifier may have sent its mail before a later step failed.
func TestNotifierThatAlwaysFailsIsNotRetriedForever(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.setOffline(true)
		p.spread(unhealthy, 0, p.kiosks(10))
		p.expect(13 * time.Hour)
		p.setOffline(false)
		p.expect(10 * time.Minute)
	})
}

func TestOutboxOfReleasedPlaneKeepsItsPlace(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.stop()
		const saved = `{"outbox": [{"event": "machines.returned", "summary": "all have returned", "group": {"count": 500}}]}`
		if err := os.WriteFile(p.file, []byte(saved), 0o600); err != nil {
			p.t.Fatal(err)
		}
		p.setOffline(true)
		p.start()
		p.expect(10 * time.Second)
		p.setOffline(false)
		p.set("web", absent)
		p.expect(time.Minute, "all have returned", "web is absent")
	})
}
