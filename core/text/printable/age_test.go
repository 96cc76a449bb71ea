package printable

import (
	"testing"
	"time"
)

func TestAgesHaveOneUnit(t *testing.T) {
	for d, want := range map[time.Duration]string{-time.Second: "0s", 0: "0s", 4*time.Second + 900*time.Millisecond: "4s",
		3 * time.Minute: "3m", 5 * time.Hour: "5h", 49 * time.Hour: "2d", 24 * 400 * time.Hour: "400d"} {
		if got := Age(d); got != want {
			t.Errorf("%v: %s, want %s", d, got, want)
		}
	}
}
