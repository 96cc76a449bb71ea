package machine

import (
	"testing"
	"time"
)

func TestMeterLimitsLastingRate(t *testing.T) {
	const gap = 10 * time.Second
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var m Meter
	steps := []Price{PriceCredential, PriceWrite + PriceCredential} // prices of the two requests of a rotation

	done := 0
	for range int(time.Hour / time.Second) {
		for m.Take(steps[done%2], gap, now) == 0 {
			done++
		}
		now = now.Add(time.Second)
	}

	if n := done / 2; n < 120 || n > 125 {
		t.Errorf("%d rotations in an hour, want one every 30 seconds", n)
	}

	m.Take(PriceCredential, gap, now)
	wait := m.Take(PriceCredential, gap, now)
	if wait <= 0 || wait > 15*time.Second {
		t.Fatalf("the wait is %s", wait)
	}

	if left := m.Take(PriceCredential, gap, now.Add(wait)); left != 0 {
		t.Errorf("after the wait, %s are left", left)
	}
}

// The test simulates the busiest honest machine. Its readiness changes before every check-in, and a person asks it to
// rotate as often as possible, which is at every second check-in.
func TestMeterNeverLimitsMachineThatKeepsTheFloor(t *testing.T) {
	const gap = 10 * time.Second
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var m Meter

	pay := func(what string, p Price) {
		t.Helper()
		if wait := m.Take(p, gap, now); wait != 0 {
			t.Fatalf("%s must wait for %s", what, wait)
		}
	}

	for range 2 { // an install, and an update right after it
		pay("the first check", PriceWrite)
		pay("the rotation", PriceCredential)
		for range 3 {
			pay("material", PriceRead)
		}
		now = now.Add(gap)
		pay("the first use", PriceWrite+PriceCredential)
		pay("the last check", PriceWrite)
	}

	for range 1000 {
		now = now.Add(gap)
		pay("a changed check", PriceWrite)
		pay("material", PriceRead)
	}

	for range 3 {
		pay("a rotation", PriceCredential)
		now = now.Add(gap)
		pay("its first use", PriceWrite+PriceCredential)
		now = now.Add(gap)
	}
}

func TestMeterSurvivesClockThatIsSetBack(t *testing.T) {
	const gap = 10 * time.Second
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var m Meter
	m.Take(PriceWrite, gap, now)
	now = now.Add(-10 * time.Minute)
	for range 3 {
		if wait := m.Take(PriceWrite, gap, now); wait != 0 {
			t.Errorf("the machine must wait for %s", wait)
		}
		now = now.Add(gap)
	}
}
