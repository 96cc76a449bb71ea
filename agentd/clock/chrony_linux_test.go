//go:build !portable

package clock

import (
	"syscall"
	"testing"
)

func TestChronyWithoutRtcsyncCountsAsSynchronized(t *testing.T) {
	for tx, want := range map[*syscall.Timex]bool{{Status: staUnsync, Maxerror: 17_000}: true, {Status: staUnsync, Maxerror: 16_000_000}: false} {
		if isDisciplined(tx) != want {
			t.Errorf("maximum error %d: want %v", tx.Maxerror, want)
		}
	}
}
