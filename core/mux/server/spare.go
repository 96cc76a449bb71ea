package server

import (
	"io"
	"net"
	"sync"
	"time"

	"fleet.example/fleet/core/system/socket"
)

const (
	// maxSpares is how many spare streams are kept for each agent.
	maxSpares = 2
	// burstSpares is how many more are kept while calls come faster than spares. A browser opens six connections.
	burstSpares = 6
	// spareAge is the age at which the server closes a spare stream. It is slightly shorter than the
	// agent's own timeout for unused streams.
	spareAge = 90 * time.Second
	// sparesFor is how long the server keeps opening spare streams after an agent was last used.
	sparesFor = 10 * time.Minute
)

// spares holds open, unused streams to an agent. With a spare stream, a call needs one
// round trip instead of two.
type spares struct {
	mu     sync.Mutex
	list   []*spare
	coming int
	burst  int // up to burstSpares
	ended  bool
}

// spare is a stream to an agent that is opened ahead of need. A background read detects whether the agent
// closes the stream in the meantime.
type spare struct {
	net.Conn
	since time.Time
	first chan chunk // the result of the first read
	begun bool
	left  []byte
	err   error
}

type chunk struct {
	b   []byte
	err error
}

func newSpare(far net.Conn) *spare {
	s := &spare{Conn: far, since: time.Now(), first: make(chan chunk, 1)}
	go func() { // this goroutine ends when the first bytes arrive, or when the stream ends
		b := make([]byte, 16<<10)
		n, err := far.Read(b)
		s.first <- chunk{b[:n], err}
	}()
	return s
}

// Read must not be called concurrently.
func (s *spare) Read(p []byte) (int, error) {
	if !s.begun {
		c := <-s.first
		s.begun = true
		s.left = c.b
		s.err = c.err
	}

	if len(s.left) > 0 {
		n := copy(p, s.left)
		s.left = s.left[n:]
		return n, nil
	}
	if s.err != nil {
		return 0, s.err
	}

	return s.Conn.Read(p)
}

// WriteTo writes the bytes that the background read received, and then copies the rest of the stream to w.
func (s *spare) WriteTo(w io.Writer) (int64, error) {
	if !s.begun {
		c := <-s.first
		s.begun = true
		s.left = c.b
		s.err = c.err
	}

	n, err := w.Write(s.left)
	s.left = nil
	if err != nil || s.err != nil {
		if err == nil && s.err != io.EOF {
			err = s.err
		}
		return int64(n), err
	}

	m, err := socket.Copy(w, s.Conn)
	return int64(n) + m, err
}

// CloseWrite shuts down the sending side of the stream.
func (s *spare) CloseWrite() error { return closeWrite(s.Conn) }

// closeWrite half-closes c. If c does not support that, it closes c completely.
func closeWrite(c net.Conn) error {
	if h, ok := c.(interface{ CloseWrite() error }); ok {
		return h.CloseWrite()
	}
	return c.Close()
}

// good reports whether the stream can still be used: it is not too old, and the agent has neither
// closed it nor sent anything.
func (s *spare) good() bool { return len(s.first) == 0 && time.Since(s.since) < spareAge }

// take returns a usable spare stream, or nil if there is none.
func (p *spares) take() net.Conn {
	p.mu.Lock()
	defer p.mu.Unlock()

	for len(p.list) > 0 {
		s := p.list[len(p.list)-1]
		p.list = p.list[:len(p.list)-1]
		if s.good() {
			return s
		}
		s.Close()
	}

	if p.coming > 0 {
		p.burst = min(p.burst+1, burstSpares)
	}

	return nil
}

// wanted returns how many streams to open. The caller must call put() for each of them.
func (p *spares) wanted() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended {
		return 0
	}
	n := max(0, maxSpares+p.burst-len(p.list)-p.coming)
	p.coming += n
	return n
}

// put records the result of opening a spare stream, and keeps the stream if err is nil.
func (p *spares) put(far net.Conn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.coming--
	switch {
	case err != nil:
	case p.ended:
		far.Close()
	default:
		p.list = append(p.list, newSpare(far))
	}
}

func (p *spares) refresh() {
	p.mu.Lock()
	defer p.mu.Unlock()

	kept := p.list[:0]
	for _, s := range p.list {
		if s.good() {
			kept = append(kept, s)
		} else {
			p.burst = 0
			s.Close()
		}
	}

	p.list = kept
}

func (p *spares) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended = true
	for _, s := range p.list {
		s.Close()
	}
	p.list = nil
}
