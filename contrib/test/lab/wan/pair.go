package wan

import (
	"net"
	"sync"
	"time"
)

// chunkSize is the maximum size of one read. It is small, because the bandwidth limit delays
// each chunk as a whole.
const chunkSize = 16 << 10

// chunk is the result of one read, and the earliest time for its delivery.
type chunk struct {
	data  []byte
	due   time.Time
	end   bool // the sender closed its sending direction
	paced bool // `due` includes the bandwidth limit
}

// limit says after how many bytes a connection stops, and how.
type limit struct {
	bytes  int64 // 0 means never
	silent bool  // the connection is not reset
}

// pair is one client connection and its server connection.
type pair struct {
	proxy          *Proxy
	client, server *net.TCPConn
	limits         [2]limit
	once, forget   sync.Once
	done           chan struct{} // closed when the pair was reset or closed
	forgotten      chan struct{} // closed by Forget; no data is forwarded afterwards

	mu      sync.Mutex
	request requestFinder
	swallow *Swallow
	quiet   *time.Timer
}

func (c *pair) ends(d Direction) (from, to *net.TCPConn) {
	if d == Up {
		return c.client, c.server
	}
	return c.server, c.client
}

// reset ends the pair with RST on both sides.
func (c *pair) reset() {
	for _, conn := range []*net.TCPConn{c.client, c.server} {
		if conn != nil {
			_ = conn.SetLinger(0)
		}
	}
	c.close()
}

func (c *pair) close() {
	c.once.Do(func() {
		close(c.done)
		c.client.Close()
		if c.server != nil {
			c.server.Close()
		}

		c.mu.Lock()
		defer c.mu.Unlock()

		if c.quiet != nil {
			c.quiet.Stop()
		}

		if c.swallow != nil {
			close(c.swallow.done)
			c.swallow = nil
		}
	})
}

// read reads chunks from the sender and sets the time of their delivery.
func (c *pair) read(d Direction, queue chan<- chunk) {
	defer close(queue)
	from, _ := c.ends(d)
	for {
		buf := make([]byte, chunkSize)
		n, err := from.Read(buf)

		c.proxy.mu.Lock()
		delay := c.proxy.profile.Delay
		longest := c.proxy.profile.Queue
		c.proxy.mu.Unlock()

		if n > 0 {
			sent := time.Now()
			if longest > 0 {
				sent = c.proxy.occupy(d, c.cost(d, n))
			}

			select {
			case queue <- chunk{data: buf[:n], due: sent.Add(delay), paced: longest > 0}:
			case <-c.done:
				return
			}
			c.until(sent.Add(-longest))
		}
		if err == nil {
			continue
		}
		if !isEOF(err) {
			c.reset()
			return
		}

		select {
		case queue <- chunk{due: time.Now().Add(delay), end: true}:
		case <-c.done:
		}

		return
	}
}

// write delivers chunks when they are due, within the bandwidth limit.
func (c *pair) write(d Direction, queue <-chan chunk) {
	_, to := c.ends(d)
	var sent int64
	var free time.Time // earliest time at which the bandwidth limit allows the next chunk
	for ch := range queue {
		at := ch.due
		if free.After(at) {
			at = free
		}
		if !c.until(at) || !c.flowing() {
			return
		}

		if ch.end {
			_ = to.CloseWrite()
			return
		}

		data, last := ch.data, false
		if limit := c.limits[d].bytes; limit > 0 && sent+int64(len(data)) >= limit {
			data, last = data[:limit-sent], true
		}

		if !c.deliver(d, to, data) {
			c.reset()
			return
		}

		sent += int64(len(data))
		if last && c.limits[d].silent {
			c.forget.Do(func() { close(c.forgotten) })
			<-c.done
			return
		}

		if last {
			c.drainAndReset(to)
			return
		}
		if !ch.paced {
			free = c.proxy.occupy(d, c.cost(d, len(data)))
		}
	}
}

// c.deliver writes data, or drops it if it is part of the answer that SwallowAnswer must drop.
func (c *pair) deliver(d Direction, to *net.TCPConn, data []byte) bool {
	if d == Up {
		c.arm(data)
	} else if c.lost(len(data)) {
		return true
	}
	n, err := to.Write(data)
	c.proxy.mu.Lock()
	c.proxy.forwarded[d] += int64(n)
	c.proxy.mu.Unlock()
	return err == nil
}

// drainAndReset waits until the last bytes are sent and then resets the connection. An
// immediate reset would discard them.
func (c *pair) drainAndReset(to *net.TCPConn) {
	waitSent(to, c.done)
	c.reset()
}

// cost returns how long n bytes take with the bandwidth limit.
func (c *pair) cost(d Direction, n int) time.Duration {
	c.proxy.mu.Lock()
	defer c.proxy.mu.Unlock()
	rate := c.proxy.profile.UpBytes
	if d == Down {
		rate = c.proxy.profile.DownBytes
	}
	if rate <= 0 {
		return 0
	}
	return time.Duration(n) * time.Second / time.Duration(rate)
}

// occupy returns when a connection may send again, after a chunk with the given cost.
func (x *Proxy) occupy(d Direction, cost time.Duration) time.Time {
	const timerSlack = 5 * time.Millisecond // late timers must not lower the rate
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.profile.Shared && x.profile.Queue == 0 {
		return time.Now().Add(cost)
	}
	x.free[d] = time.Now().Add(max(time.Until(x.free[d]), -timerSlack) + cost)
	return x.free[d]
}

func (c *pair) until(at time.Time) bool {
	wait := time.Until(at)
	if wait <= 0 {
		return true
	}

	timer := time.NewTimer(wait)
	defer timer.Stop()

	select {
	case <-timer.C:
		return true
	case <-c.done:
		return false
	}
}

func (c *pair) flowing() bool {
	for {
		select {
		case <-c.forgotten:
			<-c.done
			return false
		default:
		}

		c.proxy.mu.Lock()
		flow := c.proxy.flow
		c.proxy.mu.Unlock()

		select {
		case <-flow:
			return true
		case <-c.forgotten:
		case <-c.done:
			return false
		}
	}
}

// c.arm checks whether data contains the request whose answer must be lost. If so, everything
// that the server sends from then on is dropped.
func (c *pair) arm(data []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if !c.request.has(data) {
		return
	}

	c.proxy.mu.Lock()
	s := c.proxy.swallow
	c.proxy.swallow = nil
	c.proxy.mu.Unlock()

	if s != nil {
		c.swallow = s
	}
}

// c.lost reports whether n bytes from the server must be dropped. If so, it restarts the timer that resets the
// connection: the answer counts as complete once the server has been silent for Profile.QuietPeriod.
func (c *pair) lost(n int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.swallow == nil {
		return false
	}

	c.swallow.add(n)
	c.proxy.mu.Lock()
	quietPeriod := c.proxy.profile.QuietPeriod
	c.proxy.mu.Unlock()

	if quietPeriod == 0 {
		quietPeriod = 300 * time.Millisecond
	}

	if c.quiet == nil {
		c.quiet = time.AfterFunc(quietPeriod, c.reset)
	} else {
		c.quiet.Reset(quietPeriod)
	}

	return true
}

// requestFinder finds the first application data that a client sends. In a TLS stream, application data is in records
// of type 23. In TLS 1.3, the client's last handshake message also has that type, so it is mistaken for the request.
// This does no harm, because by then the server has sent everything that the client needs to send its real request.
// See RFC 8446, section 5.1.
type requestFinder struct {
	started, tls bool
	header       []byte
	rest         int // bytes of the current record that are still missing
	kind         byte
}

func (f *requestFinder) has(data []byte) bool {
	if len(data) == 0 {
		return false
	}

	const handshake, application = 22, 23
	if !f.started {
		f.started, f.tls = true, data[0] == handshake
	}
	if !f.tls {
		return true
	}

	found := false
	for len(data) > 0 {
		if f.rest > 0 {
			found = found || f.kind == application
			n := min(f.rest, len(data))
			f.rest -= n
			data = data[n:]
			continue
		}

		n := min(5-len(f.header), len(data))
		f.header = append(f.header, data[:n]...)
		data = data[n:]
		if len(f.header) == 5 {
			f.kind = f.header[0]
			f.rest = int(f.header[3])<<8 | int(f.header[4])
			f.header = f.header[:0]
		}
	}

	return found
}
