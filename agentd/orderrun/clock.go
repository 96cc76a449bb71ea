package orderrun

import (
	"context"
	"time"

	"fleet.example/fleet/agentd/clock"
)

// firstCheckInTimeout is how long the carrier waits for agentd's first check-in after a boot.
const firstCheckInTimeout = clock.MaxSyncWait + 10*time.Second

// clockLagBehindPlane returns how far the machine's clock is behind the plane's, or 0 if it is not.
func (c *carrier) clockLagBehindPlane(ctx context.Context) time.Duration {
	return max(0, c.planeClockOffset(ctx))
}

// planeClockOffset implements machine. It is 0 if agentd does not run, or does not reach the plane.
func (c *carrier) planeClockOffset(ctx context.Context) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, firstCheckInTimeout)
	defer cancel()
	for {
		s, err := c.AgentStatus(ctx)
		switch {
		case err == nil && s.PlaneTime != nil:
			return time.Until(s.PlaneTime.Time)
		case err != nil, s.LastCheckIn != nil, s.StopLatched, sleep(ctx, time.Second) != nil:
			return 0
		}
	}
}

// startDeadline returns the time on the machine's clock at which either clock reaches p.startBy (R37).
func (p *phaseRunner) startDeadline(ctx context.Context) time.Time {
	return p.startBy.Add(-max(0, p.machine.planeClockOffset(ctx)))
}

// windowGrace is how long after the end of its window an order that has started in time can still begin its command.
// Without it, an order that arrives in the last second would occupy the machine for a day.
const windowGrace = 5 * time.Minute

func (c *carrier) zone() *time.Location { return clock.CurrentZone() }

// awaitWindow waits for the next window if the download, or a time without power, has outlasted the one in which the
// order has started. Giving up would lose the download, so a slow connection would never get the files. The window
// must be open by both clocks (R37).
func (p *phaseRunner) awaitWindow(ctx context.Context) {
	openAt := func(t time.Time) bool {
		t = t.In(p.machine.zone())
		return p.window.IsOpen(t) || p.window.IsOpen(t.Add(-windowGrace))
	}
	open := func() bool {
		if !openAt(time.Now()) {
			return false
		}
		offset := p.machine.planeClockOffset(ctx) // this can wait
		return openAt(time.Now().Add(offset))
	}
	if p.window.IsZero() || open() {
		return
	}

	p.machine.printf("the window %s has closed, so the command will wait for the next one", p.window)
	for !open() && time.Now().Before(p.startBy) {
		if sleep(ctx, time.Minute/2) != nil {
			return
		}
	}
}
