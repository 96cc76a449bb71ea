package api

import (
	"net/http"
	"time"
)

// stamp has the texts for one second. Formatting them for each check would cost 3 % of its processor
// time.
type stamp struct {
	unix   int64
	date   []string // the value of the header Date
	second string   // RFC 3339, up to and including the decimal point
}

func (a *API) stampOf(now time.Time) *stamp {
	s := a.stamp.Load()
	if s == nil || s.unix != now.Unix() {
		s = &stamp{now.Unix(), []string{now.UTC().Format(http.TimeFormat)}, now.UTC().Format("2006-01-02T15:04:05.")}
		a.stamp.Store(s)
	}
	return s
}

// appendTime appends a time of this second, with milliseconds.
func (s *stamp) appendTime(b []byte, now time.Time) []byte {
	ms := now.Nanosecond() / 1e6
	return append(append(b, s.second...), byte('0'+ms/100), byte('0'+ms/10%10), byte('0'+ms%10), 'Z')
}
