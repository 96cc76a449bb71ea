package checkin

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// initSteady initializes l so that the wait before its second check-in is a normal interval, not a random part of one.
// Tests then know when that check-in is due.
func initSteady(l *Loop) {
	l.Init()
	l.pacer.lastReceivedInterval = wire.MaxCheckInInterval
}

func TestCheckInsSpreadAfterStartAndLongerInterval(t *testing.T) { // R19
	p := newPacer()
	p.rand = func() float64 { return 0.5 }
	for _, step := range []struct {
		name           string
		interval, wait float64
		kicked         bool
	}{
		{"start", 100, 60, false}, {"probes have run", 100, 60, true}, {"steady", 100, 100, false}, {"later kick", 100, 100, true},
		{"slightly longer", 110, 110, false}, {"much longer", 300, 160, false}, {"shorter", 30, 30, false},
	} {
		p.waitWasCutShort = step.kicked
		if wait := p.delayAfterSuccess(&wire.CheckAnswer{IntervalS: step.interval}, false); wait.Round(time.Second) != seconds(step.wait) {
			t.Errorf("%s: the machine waits %s, want %g s", step.name, wait, step.wait)
		}
	}
}
