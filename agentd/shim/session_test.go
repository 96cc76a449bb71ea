package shim

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyUnexplainedKillIsBlamedOnMemory(t *testing.T) {
	for _, c := range []struct {
		code            int
		cause           string
		kernelHasKilled bool
		want            bool
	}{
		{137, "", true, true},
		{137, "", false, false},
		{137, wire.OrderTimedOut, true, false},
		{0, "", true, false},
		{1, "", true, false},
	} {
		if got := oomMessage(wire.SessionExit{Code: c.code}, c.cause, c.kernelHasKilled); (got != nil) != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
