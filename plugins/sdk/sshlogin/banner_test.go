package sshlogin

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestBannerIsShownIfLoginStallsOrFails(t *testing.T) {
	const shown = "message from web:\n  visit\n  URL\n"
	long := strings.Repeat("x", maxBanner)
	for _, tt := range []struct {
		name, banner string
		takes        time.Duration
		failed       bool
		want         string
	}{
		{"prompt success", "visit\r\nURL\n", time.Second, false, ""},
		{"failure", "visit\r\nURL\n", 0, true, shown},
		{"stall", "visit\r\nURL\n", time.Minute, false, shown},
		{"stall and failure", "visit\r\nURL\n", time.Minute, true, shown},
		{"too long", long + "y", 0, true, "message from web:\n  " + long + "\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				got := ""
				b := &Banner{Server: "web", Show: func(text string) { got += text }}
				b.Add(tt.banner)
				time.Sleep(tt.takes)
				b.End(tt.failed)
				time.Sleep(time.Minute)
				if got != tt.want {
					t.Errorf("got %q, want %q", got, tt.want)
				}
			})
		})
	}
}
