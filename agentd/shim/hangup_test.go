package shim

import (
	"math"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
)

// commandInput stands for the standard input of a command.
type commandInput struct{ closed atomic.Bool }

func (*commandInput) Write(b []byte) (int, error) { return len(b), nil }

func (in *commandInput) Close() error {
	in.closed.Store(true)
	return nil
}

func TestSessionHangsUpThreeMinutesAfterItsLastClient(t *testing.T) {
	const never = 24 * time.Hour
	lose := func(t *testing.T, s *session) {
		nc, _ := s.attach(t, "rsync")
		nc.Close()
	}

	for name, c := range map[string]struct {
		hangUp bool
		client func(t *testing.T, s *session)
		after  time.Duration // from the return of client()
	}{
		"no client comes":    {true, func(*testing.T, *session) {}, 3 * time.Minute},
		"connection is lost": {true, lose, 3 * time.Minute},
		"client returns and is lost again": {true, func(t *testing.T, s *session) {
			lose(t, s)
			time.Sleep(2 * time.Minute)
			lose(t, s)
		}, 3 * time.Minute},
		"client returns and stays": {true, func(t *testing.T, s *session) {
			lose(t, s)
			time.Sleep(2 * time.Minute)
			nc, r := s.attach(t, "rsync")
			t.Cleanup(func() { nc.Close() })
			go keepUp(nc, r)
		}, never},
		"session can be resumed": {false, lose, never},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				stdin := new(commandInput)
				stdout, err := os.Open(os.DevNull)
				if err != nil {
					t.Fatal(err)
				}
				defer stdout.Close()
				s := newLimitedTestSession(t, dir)
				s.cfg.HangUpOnDisconnect = c.hangUp
				s.adoptCommand(&command{job: &job{}, stdin: stdin, outputs: []*os.File{stdout}})
				c.client(t, s)

				synctest.Sleep(c.after - time.Second)
				if stdin.closed.Load() {
					t.Fatal("the session has hung up too early")
				}
				if c.after == never {
					return
				}
				synctest.Sleep(time.Second)
				if _, err := stdout.Stat(); err == nil || !stdin.closed.Load() {
					t.Errorf("the input is closed: %t; the output: %v", stdin.closed.Load(), err)
				}
			})
		})
	}
}

func TestIdleInputEndsWithItsClient(t *testing.T) { // R34
	const never = 24 * time.Hour
	leave := frame.AppendOffset(nil, frame.Ack, math.MaxInt64)

	for _, row := range []struct {
		name       string
		lastFrames []byte
		isReplaced bool // another process takes over five seconds later
		isComplete bool // the client has sent all of its input
		after      time.Duration
	}{
		{name: "the client is lost", after: 3 * time.Minute},
		{name: "the client leaves", lastFrames: leave, after: 10 * time.Second},
		{name: "fleet takes over from its mux", lastFrames: leave, isReplaced: true, after: never},
		{name: "the command has yet to read the end", isComplete: true, after: never},
	} {
		t.Run(row.name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				stdin := new(commandInput)
				stdout, err := os.Open(os.DevNull)
				if err != nil {
					t.Fatal(err)
				}
				defer stdout.Close()
				s := newLimitedTestSession(t, dir)
				s.cfg.EndInputOnDisconnect = true
				s.adoptCommand(&command{job: &job{}, stdin: stdin, outputs: []*os.File{stdout}})

				nc, _ := s.attachWith(t, frame.AttachRequest{ClientID: "exec", InputWriterID: "exec"})
				s.input.writers["exec"].receivedEOF = row.isComplete
				nc.Write(row.lastFrames)
				nc.Close()
				if row.isReplaced {
					time.Sleep(5 * time.Second)
					nc, r := s.attach(t, "exec")
					defer nc.Close()
					go keepUp(nc, r)
				}

				synctest.Sleep(row.after - time.Second)
				if stdin.closed.Load() || s.isInputCut.Load() {
					t.Fatal("the input ended too early")
				}
				if row.after == never {
					return
				}

				synctest.Sleep(time.Second)
				if _, err := stdout.Stat(); err != nil || !stdin.closed.Load() || !s.isInputCut.Load() {
					t.Errorf("input closed: %t, reported: %t, output: %v; want only the input closed", stdin.closed.Load(), s.isInputCut.Load(), err)
				}
			})
		})
	}
}

// brokenWrites is a connection whose other end has stopped reading.
type brokenWrites struct{ net.Conn }

func (brokenWrites) Write([]byte) (int, error) { return 0, syscall.EPIPE }

// When an SSH channel closes, sshd stops reading from the socket before it delivers the client's last frames.
func TestLastFramesCountAfterFailedWrite(t *testing.T) {
	for _, row := range []struct {
		name       string
		lastFrames []byte
		after      time.Duration
	}{
		{name: "the client leaves", lastFrames: frame.AppendOffset(nil, frame.Ack, math.MaxInt64)},
		{name: "the client is silent", after: frame.LastFramesTimeout + reconnectWindow},
	} {
		t.Run(row.name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				stdin := new(commandInput)
				s := newLimitedTestSession(t, dir)
				s.cfg.HangUpOnDisconnect = true
				s.adoptCommand(&command{job: &job{}, stdin: stdin})

				near, far := net.Pipe()
				defer near.Close()
				s.serve(brokenWrites{far})
				near.Write(frame.AppendJSON(frame.Append(nil, frame.Hello, []byte("fx_t")), frame.Attach, frame.AttachRequest{}))
				synctest.Wait()

				if row.lastFrames != nil {
					near.Write(row.lastFrames)
					near.Close()
				}
				synctest.Sleep(row.after)
				if !stdin.closed.Load() {
					t.Error("the session has not hung up")
				}
			})
		})
	}
}

// brokenAfterFirstWrite is a connection whose other end stops reading after the first write.
type brokenAfterFirstWrite struct {
	net.Conn
	hasWritten bool
}

func (c *brokenAfterFirstWrite) Write(b []byte) (int, error) {
	if c.hasWritten {
		return 0, syscall.EPIPE
	}
	c.hasWritten = true
	return len(b), nil
}

func TestLastFramesCountAfterUndeliveredExit(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := newLimitedTestSession(t, dir)
		s.exit = new(frame.ExitStatus)
		close(s.exited)

		near, far := net.Pipe()
		defer near.Close()
		s.serve(&brokenAfterFirstWrite{Conn: far})
		near.Write(frame.AppendJSON(frame.Append(nil, frame.Hello, []byte("fx_t")), frame.Attach, frame.AttachRequest{}))
		synctest.Wait()

		if _, err := near.Write(frame.AppendOffset(nil, frame.Ack, math.MaxInt64)); err != nil {
			t.Errorf("the session host did not read that its client leaves: %v", err)
		}
	})
}
