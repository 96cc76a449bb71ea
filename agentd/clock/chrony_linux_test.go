package clock

import (
	"syscall"
	"testing"
)

func TestChronyWithoutRtcsyncCountsAsSynchronized(t *testing.T) {
	for maxError, want := range map[int64]bool{17_000: true, 16_000_000: false} {
		if disciplined(&syscall.Timex{Status: staUnsync, Maxerror: maxError}) != want {
			t.Errorf("maximum error %d: want %v", maxError, want)
		}
	}
}
