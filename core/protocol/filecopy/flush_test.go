package filecopy

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestOnlyFilesOfThisProcessCountAsFinished(t *testing.T) {
	for name, c := range map[string]struct {
		changed time.Time
		want    bool
	}{
		"written by this process":        {time.Now(), true},
		"written before a power cut":     {processStart.Add(-time.Minute), false},
		"written before the clock reset": {time.Now().Add(24 * time.Hour), false},
	} {
		st := unix.Stat_t{Ctim: unix.NsecToTimespec(c.changed.UnixNano())}
		if got := writtenSinceStart(&st); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
