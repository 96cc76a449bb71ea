package machine

import (
	"testing"
	"time"
)

func TestRateLimiterLimitsSustainedRate(t *testing.T) {
	const minInterval = 10 * time.Second
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var m RateLimiter
	steps := []Cost{CostCredential, CostWrite + CostCredential} // costs of the two requests of a rotation

	done := 0
	for range int(time.Hour / time.Second) {
		for m.Charge(steps[done%2], minInterval, now) == 0 {
			done++
		}
		now = now.Add(time.Second)
	}

	if n := done / 2; n < 120 || n > 125 {
		t.Errorf("%d rotations in an hour, want one every 30 seconds", n)
	}

	m.Charge(CostCredential, minInterval, now)
	wait := m.Charge(CostCredential, minInterval, now)
	if wait <= 0 || wait > 15*time.Second {
		t.Fatalf("the wait is %s", wait)
	}

	if left := m.Charge(CostCredential, minInterval, now.Add(wait)); left != 0 {
		t.Errorf("after the wait, %s are left", left)
	}
}

// The test simulates the busiest honest machine. Its readiness changes before every check-in, and a person asks it to
// rotate as often as possible, which is at every second check-in.
func TestRateLimiterNeverLimitsMachineThatKeepsTheFloor(t *testing.T) {
	const minInterval = 10 * time.Second
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var m RateLimiter

	charge := func(what string, p Cost) {
		t.Helper()
		if wait := m.Charge(p, minInterval, now); wait != 0 {
			t.Fatalf("%s must wait for %s", what, wait)
		}
	}

	for range 2 { // an install, and an update right after it
		charge("the first check", CostWrite)
		charge("the rotation", CostCredential)
		for range 3 {
			charge("material", CostRead)
		}
		now = now.Add(minInterval)
		charge("the first use", CostWrite+CostCredential)
		charge("the last check", CostWrite)
	}

	for range 1000 {
		now = now.Add(minInterval)
		charge("a changed check", CostWrite)
		charge("material", CostRead)
	}

	for range 3 {
		charge("a rotation", CostCredential)
		now = now.Add(minInterval)
		charge("its first use", CostWrite+CostCredential)
		now = now.Add(minInterval)
	}
}

func TestRateLimiterSurvivesClockThatIsSetBack(t *testing.T) {
	const minInterval = 10 * time.Second
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var m RateLimiter
	m.Charge(CostWrite, minInterval, now)
	now = now.Add(-10 * time.Minute)
	for range 3 {
		if wait := m.Charge(CostWrite, minInterval, now); wait != 0 {
			t.Errorf("the machine must wait for %s", wait)
		}
		now = now.Add(minInterval)
	}
}
