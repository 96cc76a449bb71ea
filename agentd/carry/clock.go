package carry

import (
	"context"
	"time"

	"fleet.example/fleet/agentd/clock"
)

// firstCheckWithin is how long the carrier waits for agentd's first check after a boot.
const firstCheckWithin = clock.Settle + 10*time.Second

// clockLag implements machine. It is 0 if agentd does not run, or does not reach the plane.
func (h *host) clockLag(ctx context.Context) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, firstCheckWithin)
	defer cancel()
	for {
		s, err := h.Status(ctx)
		switch {
		case err == nil && s.PlaneTime != nil:
			return max(0, time.Until(s.PlaneTime.Time))
		case err != nil, s.LastCheck != nil, s.Latched, pause(ctx, time.Second) != nil:
			return 0
		}
	}
}

// deadline returns the time on the machine's clock at which either clock reaches c.startBy (R37).
func (c *conductor) deadline(ctx context.Context) time.Time {
	return c.startBy.Add(-c.machine.clockLag(ctx))
}
