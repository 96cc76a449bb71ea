package shim

import (
	"bytes"
	"os"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// blockingWriter accepts each piece only when the test says so.
type blockingWriter struct {
	started, proceed chan struct{}
	mu               sync.Mutex
	b                []byte
}

func (s *blockingWriter) spoolAndBroadcast(_ byte, framed []byte) error {
	s.started <- struct{}{}
	<-s.proceed
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(framed) > 0 {
		rec := framed[:min(len(framed), slotSize)]
		s.b = append(s.b, rec[frame.DataHeadroom:]...)
		framed = framed[len(rec):]
	}
	return nil
}

// A pump is not idle while it writes to a slow disk. After requestStop(), it still reads what is in the
// pipe.
func TestSlowDiskLosesNoOutput(t *testing.T) { // R34
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close() // the write end stays open, as if a background process still used the pipe

	want := bytes.Repeat([]byte("0123456789abcdef"), 3<<10) // more than one piece, but less than a pipe holds
	if _, err := w.Write(want); err != nil {
		t.Fatal(err)
	}

	sink := &blockingWriter{started: make(chan struct{}), proceed: make(chan struct{})}
	p := (&command{outputs: []*os.File{r}}).startPumps(sink)
	<-sink.started
	if p.isIdleFor(0) {
		t.Error("a pump that is writing counts as idle")
	}

	p.requestStop() // stop while the first write is in progress
	for ended := false; !ended; {
		select {
		case sink.proceed <- struct{}{}:
		case <-sink.started:
		case <-p.allDone:
			ended = true
		}
	}

	if !bytes.Equal(sink.b, want) {
		t.Fatalf("got %d bytes of %d", len(sink.b), len(want))
	}
	if !p.isIdleFor(time.Hour) {
		t.Error("pumps that have ended do not count as idle")
	}
}

// After requestStop(), a pump must still read everything that is in the pipe, even if a large pipe is full.
func TestStopLeavesNothingInFullPipe(t *testing.T) { // R34
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()

	wrote := 0
	write := func(n int) {
		for {
			w.SetWriteDeadline(time.Now().Add(50 * time.Millisecond)) // the write can block, because the pipe can be smaller than pipeSize
			// On a busy computer, the deadline can pass before the write begins. In that case, try again.
			if took, err := w.Write(make([]byte, n)); took > 0 || !os.IsTimeout(err) {
				wrote += took
				return
			}
		}
	}

	sink := &blockingWriter{started: make(chan struct{}), proceed: make(chan struct{})}
	write(outputspool.MaxRecord) // a full record, so that the pump makes the pipe larger
	p := (&command{outputs: []*os.File{r}}).startPumps(sink)
	<-sink.started
	sink.proceed <- struct{}{}
	write(1)
	<-sink.started
	write(2 * pipeSize)
	p.requestStop()

	for ended := false; !ended; {
		select {
		case sink.proceed <- struct{}{}:
		case <-sink.started:
		case <-p.allDone:
			ended = true
		}
	}

	if len(sink.b) != wrote {
		t.Errorf("got %d bytes of %d", len(sink.b), wrote)
	}
}

// The write end of the pipe stays open, so the pump never reaches the end of its input.
func TestStopEndsIdlePump(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()

	s, err := outputspool.Create(t.TempDir()+"/spool", 0, false)
	if err != nil {
		t.Fatal(err)
	}

	p := (&command{outputs: []*os.File{r}}).startPumps(&session{spool: s})
	for !p.isIdleFor(time.Millisecond) {
		select {
		case <-p.allDone:
			t.Fatal("it ended by itself")
		case <-time.After(time.Millisecond):
		}
	}

	p.requestStop()
	<-p.allDone
}

// The output is written faster than it is read, so a pump that tries to read all of it would never
// stop.
func TestStopEndsPumpOfEndlessOutput(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	flooding := make(chan struct{})
	go func() { // this goroutine ends when the read end is closed
		defer close(flooding)
		for b := make([]byte, 64<<10); ; {
			if _, err := w.Write(b); err != nil {
				return
			}
		}
	}()

	s, err := outputspool.Create(t.TempDir()+"/spool", 0, true)
	if err != nil {
		t.Fatal(err)
	}

	p := (&command{outputs: []*os.File{r}}).startPumps(&session{spool: s})
	p.requestStop()
	<-p.allDone
	r.Close()
	<-flooding
	w.Close()
}
