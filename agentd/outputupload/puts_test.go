package outputupload

import (
	"testing"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOutputEndsWithinPresignedObjects(t *testing.T) {
	for name, c := range map[string]struct {
		perPoll int64
		whole   bool
	}{"a line at each look": {80, true}, "20 MiB": {20 << 20 / 1000, true}, "too much": {1 << 20, false}} {
		var checkpoint Checkpoint
		checkpoint.Depot.PresignedPuts = new(wire.DepotPuts)
		var end, sent int64
		for poll := 1; !checkpoint.NextSpan.Last; poll++ {
			end = int64(min(poll, 1000)) * c.perPoll
			if !checkpoint.chooseNextSpan(0, end, poll >= 1000) {
				continue
			}
			next := checkpoint.NextSpan
			sent += next.To - next.From
			if !next.Last {
				checkpoint.NextSpan = span{ObjectNumber: next.ObjectNumber + 1, From: next.To}
			}
		}

		if last := checkpoint.NextSpan; last.ObjectNumber >= depot.MaxOutputPuts || last.To != end || (sent == end) != c.whole {
			t.Errorf("%s: sent %d of %d bytes, and ended with %+v", name, sent, end, last)
		}
	}
}
