package shim

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/secret"
)

// scenario describes one test run: what the session's command writes, and which clients follow the
// session.
type scenario struct {
	drop           bool
	waitForClients bool // the command starts to write after all clients have connected
	outs           [2][]burst
	clients        []follower
}

// burst is output that is written at once, after a delay.
type burst struct {
	delay time.Duration
	n     int
}

// follower is a client that connects after a delay. Each time it connects, it uses the next element of `links`.
type follower struct {
	delay time.Duration
	fresh bool // it asks only for new output
	links []link
}

// link describes how a simulated connection behaves. Its first slowReads reads are slow: each one waits for `delay`
// and returns at most maxRead bytes. The connection breaks after resetAfter bytes.
type link struct {
	delay      time.Duration
	maxRead    int
	slowReads  int
	resetAfter int
}

var (
	delays = rapid.SampledFrom([]time.Duration{0, 0, 0, time.Millisecond, deliverTimeout, lagRetryDelay, drainTimeout + time.Second})
	resets = rapid.OneOf(rapid.Just(math.MaxInt), rapid.IntRange(0, 300_000))
	sizes  = rapid.SampledFrom([]int{1, 7, 100, 5000, outputspool.MaxRecord, 300_000})
)

func scenarios(r *rapid.T) scenario {
	pieces := rapid.SliceOfN(rapid.Custom(func(r *rapid.T) burst { return burst{delays.Draw(r, "pause"), sizes.Draw(r, "n")} }), 0, 12)
	links := rapid.SliceOfN(rapid.Custom(func(r *rapid.T) link {
		return link{delays.Draw(r, "pause"), sizes.Draw(r, "little"), rapid.IntRange(0, 20).Draw(r, "often"), resets.Draw(r, "whole")}
	}), 0, 4)

	c := scenario{
		drop:           rapid.IntRange(0, 3).Draw(r, "drop") == 3,
		waitForClients: rapid.Bool().Draw(r, "late"),
		outs:           [2][]burst{pieces.Draw(r, "stdout"), pieces.Draw(r, "stderr")},
		clients: rapid.SliceOfN(rapid.Custom(func(r *rapid.T) follower {
			return follower{delays.Draw(r, "pause"), rapid.Bool().Draw(r, "fresh"), links.Draw(r, "links")}
		}), 1, 4).Draw(r, "clients"),
	}

	c.clients[0].fresh = false
	return c
}

// Each client gets each byte once, in order and from the right stream, while connections are
// slow and break, and while the command ends.
func TestEachClientGetsEachByteOnce(t *testing.T) { // R34
	rapid.Check(t, func(r *rapid.T) {
		c := scenarios(r)
		dir, err := os.MkdirTemp("/dev/shm", "fs") // a file system on which fsync is fast
		if err != nil {
			dir, err = os.MkdirTemp("", "fs")
		}
		if err != nil {
			r.Fatal(err)
		}
		defer os.RemoveAll(dir)

		synctest.Test(t, func(*testing.T) { err = c.run(dir) })
		if err != nil {
			r.Fatal(err)
		}
	})
}

// testTimeout is longer than all delays together, in simulated time.
const testTimeout = 24 * time.Hour

// run plays the scenario and returns what went wrong.
func (c *scenario) run(dir string) error {
	sp, err := outputspool.Create(dir+"/"+SpoolDir, 0, c.drop)
	if err != nil {
		return err
	}

	h := &machine{session: newTestSession(sp), listener: &pipeListener{come: make(chan net.Conn), closed: make(chan struct{})}}
	s := h.session
	s.cfg.SessionDir, s.listener, s.acceptDone = dir, h.listener, make(chan struct{})
	s.wg.Go(func() {
		defer close(s.acceptDone)
		s.acceptLoop(h.listener)
	})

	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, sp.Close)()

	var all sync.WaitGroup
	defer all.Wait()

	all.Go(func() {
		if c.waitForClients {
			time.Sleep(time.Hour)
		}
		var outs sync.WaitGroup
		for i, pieces := range c.outs {
			outs.Go(func() { s.write(outputspool.Stdout+byte(i), pieces) })
		}
		outs.Wait()
		sp.Close()
		s.publishExit(wire.SessionExit{Code: 3}, "")
		s.run()
	})

	seen := make([]*received, len(c.clients))
	errs := make([]error, len(c.clients))
	var clients sync.WaitGroup
	for i, f := range c.clients {
		clients.Go(func() { seen[i], errs[i] = h.follow(ctx, f) })
	}

	clients.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}

	return c.compare(seen)
}

// write writes output as a pump does, in batches.
func (s *session) write(stream byte, pieces []burst) {
	at := 0
	for _, p := range pieces {
		time.Sleep(p.delay)
		for left := p.n; left > 0; {
			data := make([]byte, min(left, maxBatch*outputspool.MaxRecord))
			for i := range data {
				data[i] = written(stream, at+i)
			}
			if s.spoolAndBroadcast(stream, output(string(data))) != nil {
				return
			}
			at, left = at+len(data), left-len(data)
		}
	}
}

// written returns the byte that the command writes at an offset of a stream.
func written(stream byte, at int) byte { return byte(uint32(at+1)*2654435761>>24) + stream }

// received is the output that a client got, beginning at some offset. Each entry holds a byte and
// its stream, or 0 if the client was told that the byte is lost.
type received struct {
	from int64
	got  []uint16
	lost bool // it was told at least once that output is lost

	breaks   int // connections that broke
	reported int // connections that the client reported as lost
}

// compare compares the clients' output with each other and with what was written.
func (c *scenario) compare(clients []*received) error {
	total := 0
	for _, pieces := range c.outs {
		for _, p := range pieces {
			total += p.n
		}
	}

	all := make([]uint16, total)
	lost, torn := false, false
	for i, s := range clients {
		if s.from+int64(len(s.got)) != int64(total) {
			return fmt.Errorf("client %d got %d bytes from offset %d, of %d", i, len(s.got), s.from, total)
		}
		if s.reported > s.breaks {
			return fmt.Errorf("client %d reported %d lost connections, but only %d broke", i, s.reported, s.breaks)
		}

		lost, torn = lost || s.lost, torn || s.breaks > 0
		for j, b := range s.got {
			at := &all[int(s.from)+j]
			if *at != 0 && b != 0 && *at != b {
				return fmt.Errorf("client %d got %x at %d, and another one %x", i, b, int(s.from)+j, *at)
			}
			*at |= b
		}
	}

	// The spool is allowed to delete output that all connected clients have received, even if
	// another client is disconnected and has not received it.
	if lost && !c.drop && (len(clients) == 1 || total < outputspool.MinLimit/2 || c.waitForClients && !torn) {
		return errors.New("output is lost")
	}
	if lost {
		return nil
	}

	var next [3]int
	for at, b := range all {
		stream := byte(b >> 8)
		if byte(b) != written(stream, next[stream]) {
			return fmt.Errorf("%x at %d", b, at)
		}
		next[stream]++
	}

	return nil
}

// machine simulates sshd and agentd, which connect a client to the session host.
type machine struct {
	session  *session
	listener *pipeListener
}

// follow runs one client until the session ends.
func (h *machine) follow(ctx context.Context, f follower) (*received, error) {
	time.Sleep(f.delay)
	s := &received{}
	from := int64(0)
	if f.fresh {
		from = -1
	}

	get := func(stream byte) io.Writer {
		return writerFunc(func(p []byte) {
			for _, b := range p {
				s.got = append(s.got, uint16(stream)<<8|uint16(b))
			}
		})
	}

	a := agentclient.Attachment{ReconnectTimeout: testTimeout, Stdout: get(outputspool.Stdout), Stderr: get(outputspool.Stderr), OnOutputLost: func(from, to int64) {
		s.lost = true
		s.got = append(s.got, make([]uint16, to-from)...)
	}, OnConnectionChange: func(is bool) {
		if !is {
			s.reported++
		}
	}}

	c := agentclient.New(&dialer{h, f.links, &s.breaks})
	defer c.Close()

	for {
		exit, at, err := c.Attach(ctx, "s_1", from, a)
		if ctx.Err() != nil {
			return s, fmt.Errorf("a client hangs at %d", at)
		}

		if f := fault.Of(err); f != nil && f.Code == "agent_unreachable" {
			continue // the first connection broke during the handshake
		}
		if err != nil {
			return s, fmt.Errorf("a client ends at %d: %w", at, err)
		}

		s.from = at - int64(len(s.got))
		if exit.Code != 3 || exit.OutputEndOffset != at {
			err = fmt.Errorf("a client ends at %d with %+v", at, exit)
		}

		return s, err
	}
}

type writerFunc func([]byte)

func (w writerFunc) Write(p []byte) (int, error) { w(p); return len(p), nil }

// pipeListener is a listener in memory.
type pipeListener struct {
	come   chan net.Conn
	once   sync.Once
	closed chan struct{}
}

func (d *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-d.come:
		return c, nil
	case <-d.closed:
		return nil, net.ErrClosed
	}
}

func (d *pipeListener) Close() error   { d.once.Do(func() { close(d.closed) }); return nil }
func (d *pipeListener) Addr() net.Addr { return nil }

// dialer connects to the session as agentd does: to its session host, or to Replay after the
// session host has exited.
type dialer struct {
	*machine
	links  []link
	breaks *int
}

func (*dialer) Token(context.Context, bool) (secret.Text, error) {
	return secret.FromString("fa_t"), nil
}

func (d *dialer) Dial(context.Context) (net.Conn, error) {
	near, far := net.Pipe()
	w := link{resetAfter: math.MaxInt}
	if len(d.links) > 0 {
		w, d.links = d.links[0], d.links[1:]
	}
	go d.serve(far) // this goroutine ends when the connection is closed
	return newSlowConn(near, w, d.breaks), nil
}

func (d *dialer) serve(far net.Conn) {
	r := bufio.NewReader(far)
	if _, err := http.ReadRequest(r); err != nil {
		far.Close()
		return
	}

	io.WriteString(far, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+wire.UpgradeSession+"\r\n\r\n")
	hello := bytes.NewReader(frame.Append(nil, frame.Hello, []byte("fx_t")))
	select {
	case d.listener.come <- &bufferedConn{far, io.MultiReader(hello, r)}:
	case <-d.listener.closed:
		Replay(far, frame.NewReader(r), "s_1", d.session.cfg.SessionDir)
		far.Close()
	}
}

// bufferedConn is a connection from which something was already read.
type bufferedConn struct {
	net.Conn
	r io.Reader
}

func (b *bufferedConn) Read(p []byte) (int, error) { return b.r.Read(p) }

// slowConn is the client's end of a simulated connection, which delays reads and breaks as its `link` specifies. Like
// a real network, it buffers some data in flight.
type slowConn struct {
	net.Conn
	link
	breaks   *int
	inFlight chan []byte
	rest     []byte
	once     sync.Once
	closed   chan struct{}
}

func newSlowConn(c net.Conn, w link, torn *int) *slowConn {
	l := &slowConn{Conn: c, link: w, breaks: torn, inFlight: make(chan []byte, 4), closed: make(chan struct{})}
	// Count a connection this slow as broken, because the session host closes it before the handshake is complete.
	if time.Duration(w.slowReads)*w.delay >= helloTimeout {
		*torn++
	}

	go func() { // this goroutine ends when the connection is closed
		defer close(l.inFlight)
		for {
			b := make([]byte, 16<<10)
			n, err := c.Read(b)
			if err != nil {
				return
			}
			select {
			case l.inFlight <- b[:n]:
			case <-l.closed:
				return
			}
		}
	}()

	return l
}

func (l *slowConn) Read(p []byte) (int, error) {
	if l.slowReads > 0 {
		l.slowReads--
		time.Sleep(l.delay)
		p = p[:min(len(p), l.maxRead)]
	}

	if l.resetAfter == 0 {
		l.Close()
		*l.breaks++
		return 0, syscall.ECONNRESET
	}

	for len(l.rest) == 0 {
		select {
		case b, ok := <-l.inFlight:
			if !ok {
				return 0, io.EOF
			}
			l.rest = b
		case <-l.closed:
			return 0, net.ErrClosed
		}
	}

	n := copy(p[:min(len(p), l.resetAfter)], l.rest)
	l.rest, l.resetAfter = l.rest[n:], l.resetAfter-n
	return n, nil
}

func (l *slowConn) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Conn.Close()
}
