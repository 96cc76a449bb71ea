package shim

import (
	"bytes"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
)

type recordingWriter struct {
	mu    sync.Mutex
	b     bytes.Buffer
	wrote chan struct{} // closed when a write ends with "."; can be nil
}

func (w *recordingWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if bytes.HasSuffix(p, []byte(".")) && w.wrote != nil {
		close(w.wrote)
	}
	return w.b.Write(p)
}

func (*recordingWriter) Close() error { return nil }

func newTestConn() *conn {
	near, far := net.Pipe()
	far.Close()
	return &conn{nc: near, senderWake: make(chan struct{}, 1)}
}

// A client that reconnects sends the end of its input again. The command must get it only once.
func TestReconnectDoesNotRepeatEndOfInput(t *testing.T) {
	w := &recordingWriter{wrote: make(chan struct{})}
	in := newInput(w, true)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		in.run()
	}()

	for range 3 {
		c := newTestConn()
		wr, at, err := in.claimWriter("one", c)
		if err != nil {
			t.Fatal(err)
		}
		if at == 0 {
			err = in.enqueue(wr, c, 0, []byte("words"), false)
		}
		if err == nil {
			err = in.enqueue(wr, c, 5, nil, true)
		}
		if err != nil {
			t.Fatal(err)
		}

		in.releaseWriter(wr, c)
	}

	// Send "." from a second writer. The command gets it after all earlier input, so its arrival shows that the
	// earlier input is complete.
	c := newTestConn()
	wr, _, err := in.claimWriter("two", c)
	if err == nil {
		err = in.enqueue(wr, c, 0, []byte("."), false)
	}
	if err != nil {
		t.Fatal(err)
	}

	<-w.wrote
	in.close()
	<-stopped
	if got := w.b.String(); got != "words\x04." {
		t.Errorf("the terminal got %q", got)
	}
}

// A writer that reconnects must learn how much input was read. Otherwise, it would wait forever if
// its window is full.
func TestReconnectedWriterLearnsWhatWasRead(t *testing.T) { // R34
	in := newInput(&recordingWriter{}, false)
	before := newTestConn()
	w, _, err := in.claimWriter("one", before)
	if err != nil {
		t.Fatal(err)
	}

	w.receivedBytes, w.consumedBytes = frame.DefaultInputWindow, frame.DefaultInputWindow-1 // the writer does not know yet what was read
	in.releaseWriter(w, before)
	c := newTestConn()
	if _, at, err := in.claimWriter("one", c); err != nil || at != frame.DefaultInputWindow {
		t.Fatalf(`claim("one", c): got %v, error %v; want at frame.Window and no error`, at, err)
	}

	for _, taken := range []int64{frame.DefaultInputWindow - 1, frame.DefaultInputWindow} {
		c.recordInputConsumed(taken)
		if b, _ := c.appendPendingControl(nil); !bytes.Equal(b, frame.AppendOffset(nil, frame.StdinAck, taken)) {
			t.Errorf("got %q, want an acknowledgement of %d bytes", b, taken)
		}
	}
}

func TestOldWritersAreForgottenForNewOnes(t *testing.T) {
	in := newInput(&recordingWriter{}, true)
	name := func(i int) string {
		return string(rune('a'+i/26/26)) + string(rune('a'+i/26%26)) + string(rune('a'+i%26))
	}

	for i := range maxWriters {
		c := newTestConn()
		w, _, err := in.claimWriter(name(i), c)
		if err != nil {
			t.Fatal(err)
		}
		in.releaseWriter(w, c)
	}

	// Writers that have just disconnected can still reconnect and send their input again. None of them may be
	// forgotten to make room for a new writer.
	if _, _, err := in.claimWriter("new", newTestConn()); err == nil {
		t.Fatal("a writer that may reconnect was forgotten")
	}

	in.writers[name(7)].disconnectedAt = time.Now().Add(-evictWriterAfter)
	in.writers[name(9)].disconnectedAt = time.Now().Add(-evictWriterAfter)
	in.writers[name(9)].receivedBytes = 1 // the command has not read all input of this writer, so the writer must be kept
	if _, _, err := in.claimWriter("new", newTestConn()); err != nil {
		t.Fatal(err)
	}
	if in.writers[name(7)] != nil || in.writers[name(9)] == nil {
		t.Error("the wrong writer was forgotten")
	}
}

func TestPipedInputKeepsOrderAndOwner(t *testing.T) {
	w := new(recordingWriter)
	in := newInput(w, false)
	var want []byte
	send := func(name string, size int, eof bool) {
		c := newTestConn()
		data := bytes.Repeat([]byte{byte(len(want) % 251)}, size)
		want = append(want, data...)
		from, at, err := in.claimWriter(name, c)
		if err == nil {
			err = in.enqueue(from, c, at, data, eof)
		}
		if err != nil {
			t.Fatal(err)
		}
		clear(data) // the connection reuses its buffer
	}

	for _, name := range []string{"one", "two", "one"} {
		for _, size := range []int{1, frame.MaxData, 7, frame.MaxData, frame.MaxData, frame.MaxData} {
			send(name, size, false)
		}
	}
	send("one", 1, true)

	queued := map[*inputWriter]int64{}
	for _, item := range in.queue {
		queued[item.from] += int64(item.unfilteredLen)
	}
	for name, from := range in.writers {
		if queued[from] != from.receivedBytes {
			t.Errorf("%s: %d bytes would be acknowledged, want %d", name, queued[from], from.receivedBytes)
		}
	}

	in.run()
	if w.b.String() != string(want) {
		t.Errorf("got %d bytes that differ from the %d that were sent", w.b.Len(), len(want))
	}
}

func TestInputIsUnfinishedOnlyWithoutSender(t *testing.T) { // R34
	type sender struct{ left, silent, ended bool }
	for _, c := range []struct {
		name     string
		terminal bool
		senders  []sender
		want     bool
	}{
		{name: "no sender yet"},
		{name: "connected", senders: []sender{{}}},
		{name: "left", senders: []sender{{left: true}}, want: true},
		{name: "asleep", senders: []sender{{silent: true}}, want: true},
		{name: "ended its input and left", senders: []sender{{ended: true, left: true}}},
		{name: "another sender took over", senders: []sender{{left: true}, {}}},
		{name: "detached from a terminal", terminal: true, senders: []sender{{left: true}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			in := newInput(&recordingWriter{}, c.terminal)
			for i, s := range c.senders {
				conn := newTestConn()
				conn.missedHeartbeat.Store(s.silent)
				w, _, err := in.claimWriter(strconv.Itoa(i), conn)
				if err == nil {
					err = in.enqueue(w, conn, 0, []byte("half"), s.ended)
				}
				if err != nil {
					t.Fatal(err)
				}
				if s.left {
					in.releaseWriter(w, conn)
				}
			}

			if got := in.isUnfinished(); got != c.want {
				t.Errorf("got %t, want %t", got, c.want)
			}
		})
	}
}
