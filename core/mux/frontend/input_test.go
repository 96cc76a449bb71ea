package frontend

import (
	"bytes"
	"crypto/rand"
	"slices"
	"testing"
)

func TestRecentInputIsKeptInOrder(t *testing.T) {
	for _, size := range []int{1, inputReplaySize, inputReplaySize + 1, 2*inputReplaySize + 77} {
		all := make([]byte, size)
		rand.Read(all)

		var a muxRun
		for piece := range slices.Chunk(all, MaxInput-1) {
			a.recordInput(piece)
		}
		if !bytes.Equal(a.recentInput(), all[max(size-inputReplaySize, 0):]) {
			t.Errorf("after %d bytes, the kept input is not their end", size)
		}
	}
}
