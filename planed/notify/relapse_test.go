package notify

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestRejectedRecoveryHidesNoProblem(t *testing.T) {
	const oneWarning = "k000 has the warning health_failing"
	for _, c := range []struct {
		name               string
		machines, relapsed int
		problem            string
		recoveries         []string // once the receiver accepts them
	}{
		{"one of a group", 3, 1, oneWarning, []string{"2 machines no longer have the warning health_failing: k001, k002"}},
		{"all but one", 3, 2, twoWarnings, []string{"k002 no longer has the warning health_failing"}},
		{"the whole group", 2, 2, twoWarnings, nil},
		{"a single machine", 1, 1, oneWarning, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			withPlane(t, func(p *plane) {
				p.restartGrouped()
				p.reject(wire.NotifyManyRecovered, wire.NotifyRecovered)
				kiosks := p.kiosks(c.machines)
				p.spread(unhealthy, 0, kiosks)
				time.Sleep(time.Minute)
				p.locked(func() { p.sent = nil })

				p.spread(0, 0, kiosks)
				p.expect(20 * time.Minute)
				p.spread(unhealthy, 0, kiosks[:c.relapsed])
				p.expect(2*time.Minute, c.problem)

				p.reject()
				p.expect(time.Hour, c.recoveries...)
			})
		})
	}
}
