package machine

import (
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
)

func FuzzParseOwnInterval(f *testing.F) { // R9
	for _, seed := range []string{"10m", "1h", "120s", "90s", "61m", "256m", "-1m", "0", "10", ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		interval, err := naming.ParseCheckInInterval(value)
		own := OwnInterval(interval / time.Minute)
		if d, _ := time.ParseDuration(value); (err == nil) != (own > 0) || own > MaxOwnInterval || err == nil && own.Duration() != d {
			t.Errorf("%q is parsed as %d minutes: %v", value, own, err)
		}
	})
}

func TestOwnLimitHoldsWhenPlaneChangesItsPace(t *testing.T) { // R9, R19
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	ago := func(minutes int) time.Time { return now.Add(-time.Duration(minutes) * time.Minute) }
	for name, c := range map[string]struct {
		pace            Pace
		epoch           Epoch
		present, absent int // minutes since the last check-in
	}{
		"steady":       {present: 20, absent: 21},
		"limit raised": {pace: Pace{LongestInterval: time.Hour, AlreadyAbsent: PresenceAdjustment{LastCheckInCutoff: ago(12), AdjustedAt: ago(10)}}, present: 30, absent: 31},
		"overload":     {pace: Pace{OverloadGrace: PresenceAdjustment{LastCheckInCutoff: ago(62), AdjustedAt: ago(1)}}, present: 80, absent: 83},
		"outage":       {epoch: Epoch{StoreOpenedAt: ago(15), DowntimeStartedAt: ago(60)}, present: 80, absent: 81},
	} {
		c.pace.CheckInInterval = 30 * time.Second
		c.pace.LongestInterval = max(c.pace.LongestInterval, c.pace.CheckInInterval)
		p := Policy{ConfiguredInterval: 30 * time.Second, LivePace: new(atomic.Pointer[Pace])}
		p.LivePace.Store(&c.pace)
		for minutes, want := range map[int]string{c.present: wire.Present, c.absent: wire.Absent} {
			if got, _ := p.WithOwnInterval(10).Presence(ago(minutes), now, c.epoch); got != want {
				t.Errorf("%s: after %d minutes the machine is %s, want %s", name, minutes, got, want)
			}
		}
	}
}
