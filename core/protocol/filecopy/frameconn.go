package filecopy

import (
	"bufio"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// stallTimeout is the read timeout on each connection. The write timeout is twice as long.
	stallTimeout = 60 * time.Second
	// keepaliveInterval is the interval between keepalive (Noop) frames on an idle connection.
	keepaliveInterval = 15 * time.Second
	// sendBufferSize is how many bytes can wait to be sent.
	sendBufferSize = 1 << 20
	// gatherSize is how many bytes of small frames accumulate before they are sent together.
	gatherSize = 32 << 10
)

// frameConn is the connection of a copy. queueFrame only adds frames to a buffer, and a goroutine sends
// them. The copy can therefore read from the disk and send at the same time. All methods except Next are safe
// for concurrent use.
type frameConn struct {
	conn net.Conn
	*FrameReader
	in                *bufio.Reader // buffers the data that FrameReader reads
	out               io.Writer     // conn, a pacedWriter or a segmentWriter
	pacing            *Pacing
	unackedTurnFrames atomic.Int64 // number of unanswered Turn frames

	mu           sync.Mutex
	stateCond    *sync.Cond // broadcast when any field below changes
	sendBuf      []byte     // frames waiting to be sent
	corked       bool       // sendBuf is not sent until more is added or uncork is called
	spareBuf     []byte     // the buffer that was sent last, for reuse
	closed       bool       // close was called
	err          error
	pacingWindow *sendWindow // nil unless this is the sending end of a paced copy
	sentRecently bool        // something was sent since the last check by keepaliveLoop()

	wg               sync.WaitGroup
	stopContextWatch func() bool
	quit             chan struct{}
}

// role says which end of a copy this is.
type role int

const (
	sending role = iota
	receiving
)

// newFrameConn starts the goroutines of a connection. The connection is closed when the context ends.
func newFrameConn(ctx context.Context, conn net.Conn, end role, compresses bool, pacing *Pacing) *frameConn {
	l := &frameConn{conn: conn, out: conn, pacing: pacing, quit: make(chan struct{})}
	var source io.Reader = idleTimeoutConn{conn}
	switch {
	case pacing == nil:
	case end == sending:
		l.pacingWindow = &sendWindow{maxInFlight: minWindow}
		l.out = pacedWriter{l}
	default:
		counted := &countingReader{conn: source, readSignal: make(chan struct{}, 1)}
		source = counted
		l.wg.Go(func() { l.confirmReadsLoop(counted) })
	}

	if compresses {
		source = &segmentReader{conn: bufio.NewReader(source)}
		l.out = &segmentWriter{conn: l.out, encoder: newZstdEncoder()}
	}

	l.in = bufio.NewReaderSize(source, 64<<10)
	l.FrameReader = NewFrameReader(l.in)
	l.stateCond = sync.NewCond(&l.mu)
	l.stopContextWatch = context.AfterFunc(ctx, func() { l.abort(context.Cause(ctx)) })
	l.wg.Go(l.sendLoop)
	l.wg.Go(l.keepaliveLoop)
	return l
}

// idleTimeoutConn is a connection that sets a new deadline before each read.
type idleTimeoutConn struct{ net.Conn }

func (p idleTimeoutConn) Read(b []byte) (int, error) {
	p.SetReadDeadline(time.Now().Add(stallTimeout))
	return p.Conn.Read(b)
}

// queueFrame sends a frame. It waits while the buffer is full.
func (l *frameConn) queueFrame(frame func([]byte) []byte) error { return l.bufferFrame(frame, 0) }

// queueFrameCorked is like queueFrame, but batches small frames. The batch is sent on the next queueFrame or uncork, or
// once it reaches gatherSize bytes. Batching pays off because one write costs about the same for thirty small frames as for
// one.
func (l *frameConn) queueFrameCorked(frame func([]byte) []byte) error {
	return l.bufferFrame(frame, gatherSize)
}

// uncork sends the gathered frames.
func (l *frameConn) uncork() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.corked {
		l.corked = false
		l.stateCond.Broadcast()
	}
}

// bufferFrame adds a frame to the buffer. If the buffer is then shorter than `enough` bytes, it is not sent
// until more frames are added or uncork is called.
func (l *frameConn) bufferFrame(frame func([]byte) []byte, enough int) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	for len(l.sendBuf) >= sendBufferSize && l.err == nil && !l.closed {
		l.stateCond.Wait()
	}
	if l.err != nil {
		return l.err
	}
	if l.closed {
		return io.ErrClosedPipe
	}

	isDue := len(l.sendBuf) > 0 && !l.corked // the other side may be waiting for a frame that queueFrame has added
	l.sendBuf = frame(l.sendBuf)
	l.sentRecently = true

	l.corked = !isDue && len(l.sendBuf) < enough
	if !l.corked {
		l.stateCond.Broadcast()
	}

	return nil
}

func (l *frameConn) sendLoop() {
	l.mu.Lock()
	defer l.mu.Unlock()

	for {
		for (len(l.sendBuf) == 0 || l.corked) && l.isOpen() {
			l.stateCond.Wait()
		}
		if l.err != nil || len(l.sendBuf) == 0 {
			return
		}

		out := l.sendBuf
		l.sendBuf, l.spareBuf = l.spareBuf[:0], nil
		l.stateCond.Broadcast()
		l.mu.Unlock()

		l.conn.SetWriteDeadline(time.Now().Add(2 * stallTimeout))
		_, err := l.out.Write(out)

		l.mu.Lock()
		l.spareBuf = out
		if err != nil && l.err == nil {
			l.err = err
			l.stateCond.Broadcast()
		}
	}
}

// keepaliveLoop sends a Noop after each interval in which nothing else was sent (see keepaliveInterval).
// Otherwise the other side would treat the connection as lost.
func (l *frameConn) keepaliveLoop() {
	t := time.NewTicker(keepaliveInterval)
	defer t.Stop()

	for {
		select {
		case <-l.quit:
			return
		case <-t.C:
		}

		l.mu.Lock()
		if !l.sentRecently && len(l.sendBuf) == 0 && l.isOpen() {
			l.sendBuf = appendFrame(l.sendBuf, Noop, nil)
			l.stateCond.Broadcast()
		}
		l.sentRecently = false
		l.mu.Unlock()
		l.uncork()
	}
}

// abort closes the connection at once.
func (l *frameConn) abort(err error) {
	l.mu.Lock()
	if l.err == nil {
		l.err = err
	}
	l.stateCond.Broadcast()
	l.mu.Unlock()
	l.conn.Close()
}

// close sends the buffered frames, and then closes the connection.
func (l *frameConn) close() {
	l.mu.Lock()
	l.closed = true
	l.stateCond.Broadcast()
	l.mu.Unlock()
	close(l.quit)
	l.wg.Wait()
	l.stopContextWatch()
	l.conn.Close()
}

// isOpen reports whether frames can still be sent. The caller holds the mutex.
func (l *frameConn) isOpen() bool { return !l.closed && l.err == nil }
