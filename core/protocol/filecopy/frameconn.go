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

func (c idleTimeoutConn) Read(b []byte) (int, error) {
	c.SetReadDeadline(time.Now().Add(stallTimeout))
	return c.Conn.Read(b)
}

// queueFrame sends a frame. It waits while the buffer is full.
func (c *frameConn) queueFrame(frame func([]byte) []byte) error { return c.bufferFrame(frame, 0) }

// queueFrameCorked is like queueFrame, but batches small frames. The batch is sent on the next queueFrame or uncork, or
// once it reaches gatherSize bytes. Batching pays off because one write costs about the same for thirty small frames as for
// one.
func (c *frameConn) queueFrameCorked(frame func([]byte) []byte) error {
	return c.bufferFrame(frame, gatherSize)
}

// uncork sends the gathered frames.
func (c *frameConn) uncork() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.corked {
		c.corked = false
		c.stateCond.Broadcast()
	}
}

// bufferFrame adds a frame to the buffer. If the buffer is then shorter than `enough` bytes, it is not sent
// until more frames are added or uncork is called.
func (c *frameConn) bufferFrame(frame func([]byte) []byte, enough int) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	for len(c.sendBuf) >= sendBufferSize && c.err == nil && !c.closed {
		c.stateCond.Wait()
	}
	if c.err != nil {
		return c.err
	}
	if c.closed {
		return io.ErrClosedPipe
	}

	isDue := len(c.sendBuf) > 0 && !c.corked // the other side may be waiting for a frame that queueFrame has added
	c.sendBuf = frame(c.sendBuf)
	c.sentRecently = true

	c.corked = !isDue && len(c.sendBuf) < enough
	if !c.corked {
		c.stateCond.Broadcast()
	}

	return nil
}

func (c *frameConn) sendLoop() {
	c.mu.Lock()
	defer c.mu.Unlock()

	for {
		for (len(c.sendBuf) == 0 || c.corked) && c.isOpen() {
			c.stateCond.Wait()
		}
		if c.err != nil || len(c.sendBuf) == 0 {
			return
		}

		out := c.sendBuf
		c.sendBuf, c.spareBuf = c.spareBuf[:0], nil
		c.stateCond.Broadcast()
		c.mu.Unlock()

		c.conn.SetWriteDeadline(time.Now().Add(2 * stallTimeout))
		_, err := c.out.Write(out)

		c.mu.Lock()
		c.spareBuf = out
		if err != nil && c.err == nil {
			c.err = err
			c.stateCond.Broadcast()
		}
	}
}

// keepaliveLoop sends a Noop after each interval in which nothing else was sent (see keepaliveInterval).
// Otherwise the other side would treat the connection as lost.
func (c *frameConn) keepaliveLoop() {
	t := time.NewTicker(keepaliveInterval)
	defer t.Stop()

	for {
		select {
		case <-c.quit:
			return
		case <-t.C:
		}

		c.mu.Lock()
		if !c.sentRecently && len(c.sendBuf) == 0 && c.isOpen() {
			c.sendBuf = appendFrame(c.sendBuf, Noop, nil)
			c.stateCond.Broadcast()
		}
		c.sentRecently = false
		c.mu.Unlock()
		c.uncork()
	}
}

// abort closes the connection at once.
func (c *frameConn) abort(err error) {
	c.mu.Lock()
	if c.err == nil {
		c.err = err
	}
	c.stateCond.Broadcast()
	c.mu.Unlock()
	c.conn.Close()
}

// close sends the buffered frames, and then closes the connection.
func (c *frameConn) close() {
	c.mu.Lock()
	c.closed = true
	c.stateCond.Broadcast()
	c.mu.Unlock()
	close(c.quit)
	c.wg.Wait()
	c.stopContextWatch()
	c.conn.Close()
}

// isOpen reports whether frames can still be sent. The caller holds the mutex.
func (c *frameConn) isOpen() bool { return !c.closed && c.err == nil }
