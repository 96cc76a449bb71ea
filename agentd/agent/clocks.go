package agent

import (
	"time"

	"fleet.example/fleet/agentd/order"
)

// farOffClock is the difference from the plane's clock above which the overview names the machine.
const farOffClock = 10 * time.Minute

// planeTime returns the present by the plane's clock, if the plane has answered.
func (a *Agent) planeTime() (now time.Time, known bool) {
	if l := a.checkInLoop.Load(); l != nil {
		return l.PlaneNow()
	}
	return time.Time{}, false
}

// planeOrLocalTime is like planeTime, but returns the machine's time until the plane has answered.
func (a *Agent) planeOrLocalTime() time.Time {
	if now, known := a.planeTime(); known {
		return now
	}
	return time.Now()
}

func (a *Agent) readClocks() order.Clocks {
	return order.Clocks{Machine: time.Now(), Plane: a.planeOrLocalTime()}
}

// clockLagBehindPlane returns how far the machine's clock is behind the plane's, or 0 if it is not.
func (a *Agent) clockLagBehindPlane() time.Duration { return max(0, time.Until(a.planeOrLocalTime())) }
