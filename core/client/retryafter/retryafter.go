// Package retryafter reads the HTTP header Retry-After (RFC 9110, section 10.2.3). The plane sends
// seconds, but a proxy in front of it can send a date.
//
// Whether to retry a request is up to the caller.
package retryafter

import (
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Of returns how long a response asks the client to wait, from 0 to limit. A date is interpreted relative
// to the response's Date header, because the local clock can be wrong.
func Of(h http.Header, limit time.Duration) time.Duration {
	value := strings.TrimSpace(h.Get("Retry-After"))
	if s, err := strconv.ParseFloat(value, 64); err == nil && s > 0 && !math.IsInf(s, 0) {
		return time.Duration(min(s, limit.Seconds()) * float64(time.Second))
	}

	at, err := http.ParseTime(value)
	if err != nil {
		return 0
	}

	now, err := http.ParseTime(h.Get("Date"))
	if err != nil {
		now = time.Now()
	}

	return min(max(at.Sub(now), 0), limit)
}
