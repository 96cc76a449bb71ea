package retryafter

import (
	"net/http"
	"testing"
	"time"
)

func FuzzOf(f *testing.F) {
	known := map[string]time.Duration{
		"": 0, "NaN": 0, "-1": 0, " 1.5": 1500 * time.Millisecond, "1e99": time.Hour,
		"Sun, 06 Nov 1994 08:02:00 GMT": 2 * time.Minute,
		"Sun, 06 Nov 1994 07:00:00 GMT": 0,
		"Fri, 31 Dec 9999 00:00:00 GMT": time.Hour,
	}

	for value := range known {
		f.Add(value)
	}

	f.Fuzz(func(t *testing.T, value string) {
		got := Of(http.Header{"Retry-After": {value}, "Date": {"Sun, 06 Nov 1994 08:00:00 GMT"}}, time.Hour)
		if want, ok := known[value]; ok && got != want || got < 0 || got > time.Hour {
			t.Errorf("%q gives %s", value, got)
		}
	})
}
