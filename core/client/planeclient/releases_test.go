package planeclient

import (
	"io"
	"net/http"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
)

func TestReleasesNeedRightClock(t *testing.T) {
	for offset, refused := range map[time.Duration]bool{-2 * time.Hour: true, -time.Minute: false, time.Minute: false, 2 * time.Hour: true} {
		c := client(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Date", time.Now().Add(offset).UTC().Format(http.TimeFormat))
			io.WriteString(w, `{"latest":[],"machines":[]}`)
		})
		if _, err := c.Releases(t.Context()); (err != nil) != refused || refused && fault.Of(err).Code != "clock_wrong" {
			t.Errorf("with the plane %s ahead: %v", offset, err)
		}
	}
}
