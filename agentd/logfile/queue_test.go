package logfile

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// hanging simulates a disk on which writes block until the test releases them.
type hanging struct {
	released chan struct{}
	bytes.Buffer
}

func (h *hanging) Write(p []byte) (int, error) {
	<-h.released
	return h.Buffer.Write(p)
}

func TestHangingDiskDelaysNoWriter(t *testing.T) { // R17
	synctest.Test(t, func(t *testing.T) {
		disk := &hanging{released: make(chan struct{})}
		q := NewQueue(disk)
		defer close(q.items)

		began := time.Now()
		q.Write([]byte("line 0\n"))
		synctest.Wait() // by now, the write of the first line hangs
		for i := 1; i < maxQueued+8; i++ {
			q.Write(fmt.Appendf(nil, "line %d\n", i))
		}

		if waited := time.Since(began); waited != 0 {
			t.Fatalf("writers waited %v", waited)
		}

		q.Flush(time.Second)
		if waited := time.Since(began); waited != time.Second {
			t.Fatalf("Flush waited %v", waited)
		}

		close(disk.released)
		q.Flush(time.Second)
		lines := strings.Split(strings.TrimSpace(disk.String()), "\n")
		if len(lines) != maxQueued+2 || lines[maxQueued] != fmt.Sprintf("line %d", maxQueued) || !strings.HasSuffix(lines[maxQueued+1], "lines=7") {
			t.Fatalf("%d lines, ending with %q", len(lines), lines[len(lines)-2:])
		}
	})
}
