package quick

import (
	"bytes"
	"crypto/rand"
	"slices"
	"testing"
)

func TestRecentInputIsKeptInOrder(t *testing.T) {
	for _, size := range []int{1, keptInput, keptInput + 1, 2*keptInput + 77} {
		all := make([]byte, size)
		rand.Read(all)

		var a attempt
		for piece := range slices.Chunk(all, MaxInput-1) {
			a.keepInput(piece)
		}
		if !bytes.Equal(a.recentInput(), all[max(size-keptInput, 0):]) {
			t.Errorf("after %d bytes, the kept input is not their end", size)
		}
	}
}
