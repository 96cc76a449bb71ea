package activitylog

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestFrozenDiskDelaysOneCallerAndKeepsLinesInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q writeQueue
		var written []int
		thawed := make(chan struct{})
		begun := time.Now()
		for i := range maxQueuedWrites + 1 {
			queued := q.do(func() bool {
				<-thawed
				written = append(written, i)
				return true
			})
			if queued != (i < maxQueuedWrites) {
				t.Fatalf("write %d: got queued %t", i, queued)
			}
		}
		if took := time.Since(begun); took != writeTimeout || !q.isStalled() {
			t.Errorf("callers waited for %v, and stalled is %t; want %v and true", took, q.isStalled(), writeTimeout)
		}

		close(thawed)
		synctest.Wait()
		if len(written) != maxQueuedWrites || !slices.IsSorted(written) || q.isStalled() {
			t.Errorf("after the thaw, got %d lines and stalled %t; want all lines in order", len(written), q.isStalled())
		}
		if q.do(func() bool { return false }) {
			t.Error("a failed write counts as written")
		}
	})
}
