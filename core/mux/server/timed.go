package server

import (
	"net"
	"os"
	"sync"
	"time"
)

// timed adds deadlines to a stream that does not support them, such as an x/crypto/ssh channel. If a
// read or write is still running at its deadline, timed closes the stream. That is enough here, because
// the callers close a stream after a timeout anyway.
type timed struct {
	net.Conn
	read, write limit
}

func newTimed(c net.Conn) *timed {
	t := &timed{Conn: c}
	t.read.end, t.write.end = t.over, t.over
	return t
}

func (t *timed) over() { t.Conn.Close() }

func (t *timed) Read(b []byte) (int, error) {
	return t.read.within(func() (int, error) { return t.Conn.Read(b) })
}

func (t *timed) Write(b []byte) (int, error) {
	return t.write.within(func() (int, error) { return t.Conn.Write(b) })
}

// CloseWrite shuts down the sending side of the stream.
func (t *timed) CloseWrite() error { return closeWrite(t.Conn) }

func (t *timed) SetDeadline(at time.Time) error {
	t.read.set(at)
	t.write.set(at)
	return nil
}

func (t *timed) SetReadDeadline(at time.Time) error {
	t.read.set(at)
	return nil
}

func (t *timed) SetWriteDeadline(at time.Time) error {
	t.write.set(at)
	return nil
}

// Close closes the stream and removes its deadlines.
func (t *timed) Close() error {
	t.read.set(time.Time{})
	t.write.set(time.Time{})
	return t.Conn.Close()
}

// limit is a read deadline or a write deadline. Callers set a later deadline before each read. It would
// be slow to reset the timer each time, so set() leaves it running. When the timer fires before the
// current deadline, expire() starts it again.
type limit struct {
	end func()

	mu    sync.Mutex
	at    time.Time // zero if there is no deadline
	busy  int       // how many reads or writes are running
	over  bool
	timer *time.Timer
	due   time.Time // when the timer fires, or zero if it is stopped
}

func (l *limit) set(at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.at = at
	l.arm()
}

// arm makes sure that the timer fires at the deadline or before it. It does nothing if no read or
// write is running. The caller holds l.mu.
func (l *limit) arm() {
	if l.at.IsZero() || l.busy == 0 || l.over || !l.due.IsZero() && !l.at.Before(l.due) {
		return
	}
	l.due = l.at
	if left := time.Until(l.at); l.timer == nil {
		l.timer = time.AfterFunc(left, l.expire)
	} else {
		l.timer.Reset(left)
	}
}

func (l *limit) expire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.due = time.Time{}
	if l.at.IsZero() || l.busy == 0 {
		return
	}
	if time.Now().Before(l.at) {
		l.arm()
		return
	}
	l.over = true
	go l.end() // in the background, because closing can be slow if the host is gone
}

func (l *limit) within(do func() (int, error)) (int, error) {
	l.mu.Lock()
	if !l.at.IsZero() && !time.Now().Before(l.at) {
		l.mu.Unlock()
		return 0, os.ErrDeadlineExceeded
	}
	l.busy++
	l.arm()
	l.mu.Unlock()
	n, err := do()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.busy--
	if l.over && err != nil {
		err = os.ErrDeadlineExceeded
	}
	return n, err
}
