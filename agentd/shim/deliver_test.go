package shim

import (
	"errors"
	"math"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/secret"
)

// newTestSession returns a session without a command. Its output is what the test passes to
// spoolAndBroadcast.
func newTestSession(sp *outputspool.Spool) *session {
	return &session{cfg: &Config{ID: "s_1"}, tokenDigest: secret.FromString("fx_t").Digest(), spool: sp,
		conns: map[*conn]struct{}{}, connClosed: make(chan struct{}, 1), exited: make(chan struct{})}
}

// newLimitedTestSession returns a test session with the smallest spool. The command waits when the
// spool is full.
func newLimitedTestSession(t *testing.T, dir string) *session {
	t.Helper()
	sp, err := outputspool.Create(dir+"/spool", 0, false)
	if err != nil {
		t.Fatal(err)
	}
	return newTestSession(sp)
}

// connect opens a connection and sends the Hello frame.
func (s *session) connect(t *testing.T) net.Conn {
	near, far := net.Pipe()
	s.serve(far)
	if _, err := near.Write(frame.Append(nil, frame.Hello, []byte("fx_t"))); err != nil {
		t.Error(err)
	}
	return near
}

// output returns data in the format in which a pump passes it to spoolAndBroadcast.
func output(data string) (framed []byte) {
	for len(data) > 0 {
		n := min(len(data), outputspool.MaxRecord)
		framed = append(append(framed, make([]byte, frame.DataHeadroom)...), data[:n]...)
		data = data[n:]
	}
	return framed
}

// Clients that read nothing delay the command only briefly, no matter how many of them there are.
func TestUnresponsiveClientsBarelyDelayCommand(t *testing.T) { // R34
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := newLimitedTestSession(t, dir)
		for range maxClients {
			nc, _ := s.attach(t, "")
			defer nc.Close()
		}

		const works, most = 3 * time.Second, 150 * time.Millisecond
		begun := time.Now()
		for range works / time.Millisecond {
			time.Sleep(time.Millisecond)
			if err := s.spoolAndBroadcast(outputspool.Stdout, output("line\n")); err != nil {
				t.Fatal(err)
			}
		}

		if took := time.Since(begun); took > works+most {
			t.Errorf("a command of %v took %v", works, took)
		}
	})
}

// attach connects and attaches a client with the given name.
func (s *session) attach(t *testing.T, name string) (net.Conn, *frame.Reader) {
	t.Helper()
	return s.attachWith(t, frame.AttachRequest{ClientID: name})
}

func (s *session) attachWith(t *testing.T, request frame.AttachRequest) (net.Conn, *frame.Reader) {
	t.Helper()
	nc := s.connect(t)
	if _, err := nc.Write(frame.AppendJSON(nil, frame.Attach, request)); err != nil {
		t.Fatal(err)
	}
	r := frame.NewReader(nc)
	if kind, p, err := r.Next(); err != nil || kind != frame.Attached {
		t.Fatalf("Next: got kind %c, %s, error %v; want kind frame.Attached and no error", kind, p, err)
	}
	return nc, r
}

// keepUp reads and acknowledges all output until the connection ends.
func keepUp(nc net.Conn, r *frame.Reader) {
	for {
		kind, p, err := r.Next()
		if err != nil {
			return
		}
		if at, data, err := frame.ParseData(p); kind == frame.Stdout && err == nil {
			nc.Write(frame.AppendOffset(nil, frame.Ack, at+int64(len(data))))
		}
	}
}

// While the spool is full, the command waits until its client acknowledges output. The client must get
// all stored output at that time. Otherwise it has nothing to acknowledge, and the command waits forever.
func TestClientGetsStoredOutputWhileCommandWaits(t *testing.T) { // R34
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := newLimitedTestSession(t, dir)
		nc, r := s.attach(t, "")
		defer nc.Close()

		var got atomic.Int64
		go func() { // this goroutine ends when the connection is closed
			for {
				_, p, err := r.Next()
				if err != nil {
					return
				}
				got.Add(int64(len(p) - 8))
			}
		}()

		const batch = maxBatch * outputspool.MaxRecord
		done := make(chan error, 1)
		go func() {
			var err error
			for range 4 * outputspool.MinLimit / batch {
				err = errors.Join(err, s.spoolAndBroadcast(outputspool.Stdout, output(strings.Repeat("x", batch))))
			}
			done <- err
		}()

		synctest.Wait()
		if end := s.spool.State().EndOffset; !s.spool.IsAppendBlocked() || end%batch == 0 || got.Load() != end {
			t.Errorf("the command waits: %v; the client has %d of %d bytes", s.spool.IsAppendBlocked(), got.Load(), end)
		}

		s.spool.AllowDropping()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// The session keeps the output that its first reader has not acknowledged. It deletes
// this output only after that reader has disconnected for good, or has not reconnected in time.
func TestOtherClientsDoNotAcknowledgeForStarter(t *testing.T) { // R34
	for name, x := range map[string]struct {
		leave func(t *testing.T, s *session, starter net.Conn)
		held  bool
	}{
		"connection lost": {func(*testing.T, *session, net.Conn) {}, true},
		"left for good": {func(t *testing.T, _ *session, starter net.Conn) {
			if _, err := starter.Write(frame.AppendOffset(nil, frame.Ack, math.MaxInt64)); err != nil {
				t.Error(err)
			}
		}, false},
		"replaced by a client that continues": {func(t *testing.T, s *session, starter net.Conn) {
			starter.Close()
			synctest.Wait()
			next, r := s.attach(t, "next")
			t.Cleanup(func() { next.Close() })
			go keepUp(next, r)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				s := newLimitedTestSession(t, dir)
				starter, _ := s.attach(t, "starter")
				other, r := s.attach(t, "other")
				defer other.Close()

				go keepUp(other, r)
				x.leave(t, s, starter)
				starter.Close()
				synctest.Wait()
				begun := time.Now()
				for range 3 * outputspool.MinLimit / outputspool.MaxRecord {
					if err := s.spoolAndBroadcast(outputspool.Stdout, output(strings.Repeat("x", outputspool.MaxRecord))); err != nil {
						t.Fatal(err)
					}
				}

				if took := time.Since(begun); (took >= reconnectWindow) != x.held || took > reconnectWindow+time.Second {
					t.Errorf("the command waited for %v", took)
				}
			})
		})
	}
}

// The client is still sending acknowledgements when the session host closes the connection. Closing a TCP connection
// with unread input could discard the last frames to the client.
func TestExitReachesClientThatStillAcknowledges(t *testing.T) { // R34
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	near, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()

	near.SetDeadline(time.Now().Add(time.Minute))
	near.(*net.TCPConn).SetReadBuffer(32 << 10) // most of the output stays in the session host's buffer
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}

	sp, err := outputspool.Create(t.TempDir()+"/spool", 0, false)
	if err != nil {
		t.Fatal(err)
	}

	s := newTestSession(sp)
	const total = 4 * outputspool.MaxRecord
	for range total / outputspool.MaxRecord {
		if err := s.spoolAndBroadcast(outputspool.Stdout, output(strings.Repeat("x", outputspool.MaxRecord))); err != nil {
			t.Fatal(err)
		}
	}

	s.exit = &frame.ExitStatus{OutputEndOffset: total}
	close(s.exited)
	s.serve(far)
	if _, err := near.Write(frame.AppendJSON(frame.Append(nil, frame.Hello, []byte("fx_t")), frame.Attach, frame.AttachRequest{})); err != nil {
		t.Fatal(err)
	}

	r := frame.NewReader(near)
	if kind, p, err := r.Next(); err != nil || kind != frame.Attached {
		t.Fatalf("Next: got kind %c, %s, error %v; want kind frame.Attached and no error", kind, p, err)
	}

	for !s.sentAll() {
		runtime.Gosched()
	}

	got := 0
	for kind := frame.Attached; kind != frame.Exit; {
		var p []byte
		if kind, p, err = r.Next(); err != nil {
			t.Fatalf("after %d bytes of %d: %v", got, total, err)
		}
		if kind == frame.Stdout {
			got += len(p) - 8
			near.Write(frame.AppendOffset(nil, frame.Ack, int64(got)))
		}
	}

	near.Close()
	s.wg.Wait()
}

// sentAll reports whether the last frame was sent to every client.
func (s *session) sentAll() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.sendState.lock <- struct{}{}
		over := c.sendState.cursor == nil
		<-c.sendState.lock
		if !over {
			return false
		}
	}
	return true
}
