package api

import (
	"testing"
	"time"
)

func TestStampFollowsClockInBothDirections(t *testing.T) {
	a, now := &API{}, time.Date(2026, 12, 31, 23, 59, 59, 0, time.FixedZone("", 3600))
	for _, step := range []time.Duration{7 * time.Millisecond, 980 * time.Millisecond, 13 * time.Millisecond, -time.Hour} {
		now = now.Add(step)
		if got, want := string(a.stampOf(now).appendTime(nil, now)), now.UTC().Format("2006-01-02T15:04:05.000Z"); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
