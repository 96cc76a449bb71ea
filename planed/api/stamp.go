package api

import (
	"net/http"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// stamp caches the formatted timestamps for the current second. Formatting them every time would add 3% to the
// CPU cost of a check.
type stamp struct {
	unix   int64
	date   []string // value of the Date header
	second string   // RFC 3339, up to and including the decimal point

	interval time.Duration
	common   []byte // cached result of commonAnswer for the check interval above
	pace     string // the same for a short answer
}

func (a *API) stampOf(now time.Time) *stamp {
	s, interval := a.stamp.Load(), a.Policy.Current()
	if s == nil || s.unix != now.Unix() || s.interval != interval {
		s = &stamp{now.Unix(), []string{now.UTC().Format(http.TimeFormat)}, now.UTC().Format("2006-01-02T15:04:05."), interval, commonAnswer(a.Policy, interval),
			wire.ShortPace(interval, a.Policy.MinGap(), a.Policy.TestFloor)}
		a.stamp.Store(s)
	}
	return s
}

// ownStamp returns the stamp for a machine that has its own interval.
func (a *API) ownStamp(s stamp, own machine.OwnInterval, by machine.Proof) *stamp {
	interval := own.Duration()
	if by.Key { // a machine renews its certificate only after a check
		interval = min(interval, a.CertificateLife/4)
	}
	s.interval = max(s.interval, interval)
	s.common = commonAnswer(a.Policy, s.interval)
	s.pace = wire.ShortPace(s.interval, a.Policy.MinGap(), a.Policy.TestFloor)
	return &s
}

// appendTime appends the given time with millisecond precision. It must fall within the cached second.
func (s *stamp) appendTime(b []byte, now time.Time) []byte {
	ms := now.Nanosecond() / 1e6
	return append(append(b, s.second...), byte('0'+ms/100), byte('0'+ms/10%10), byte('0'+ms%10), 'Z')
}
