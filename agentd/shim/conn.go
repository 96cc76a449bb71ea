package shim

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/socket"
)

const (
	// maxClients limits the attached clients, and maxConns limits all connections. maxConns is higher so that
	// people can still query or end a session that has reached maxClients.
	maxClients   = 64
	maxConns     = 2 * maxClients
	helloTimeout = 10 * time.Second
)

// conn is one connection to the session host. It carries either a single request from agentd or a client's
// stream. Clients connect through agentd, which passes on their socket or relays their data.
type conn struct {
	s          *session
	nc         net.Conn // replaced under session.mu when a client is handed over
	attached   atomic.Bool
	request    frame.AttachRequest // written once, under session.mu
	writer     *writer             // likewise; nil if the client sends no input
	inputFrom  int64               // how much of its input had arrived when it attached
	size       windowSize          // of the client's terminal; only the receiving goroutine uses it
	silent     atomic.Bool         // see setSilent
	away       atomic.Bool         // see setAway
	liveFrom   int64               // see noteAttached
	dropped    atomic.Bool         // the session host has closed the connection, and not the client
	clientLeft chan struct{}       // closed when the client has disconnected
	acked      atomic.Int64        // the client has acknowledged the output below this offset
	wake       chan struct{}
	outbox     outbox

	mu        sync.Mutex
	out       []byte // control frames to be sent
	taken     int64  // how much of this client's input the command has read, in bytes
	announced int64  // the last value of `taken` that was sent to the client
	failure   *frame.ErrorDetail
}

func (s *session) serve(nc net.Conn) {
	c := &conn{s: s, nc: nc, clientLeft: make(chan struct{}), wake: make(chan struct{}, 1), outbox: outbox{lock: make(chan struct{}, 1)}}
	s.mu.Lock()
	full := len(s.conns) >= maxConns
	if !full {
		s.conns[c] = struct{}{}
	}
	s.mu.Unlock()

	if full {
		nc.Close()
		return
	}

	s.wg.Go(func() {
		defer func() {
			c.nc.Close()
			s.mu.Lock()
			delete(s.conns, c)
			if c.attached.Load() {
				s.removeReader(c)
				s.awaitClient(c.reconnectTimeout())
			}
			s.updateFocus()
			s.mu.Unlock()

			select {
			case s.connClosed <- struct{}{}:
			default:
			}
			s.ack()
		}()

		c.run()
	})
}

// run checks the Hello frame. Then it answers a request or serves a client.
func (c *conn) run() {
	in := &fdConn{Conn: c.nc}
	defer in.closeFile()

	r := frame.NewReader(in)
	c.nc.SetDeadline(time.Now().Add(helloTimeout))
	t, p, err := r.Next()
	if err != nil || t != frame.Hello || secret.Match(secret.Of(string(p)).Digest(), c.s.digest) < 0 {
		return
	}

	t, p, err = r.Next()
	if err == nil && t == frame.Take {
		if r, err = c.takeOver(in, p); err == nil {
			t, p, err = r.Next()
		}
	}
	if err != nil {
		return
	}

	switch t {
	case frame.Query:
		c.nc.Write(frame.AppendJSON(nil, frame.Info, c.s.status()))
	case frame.Signal:
		if err := c.s.signal(string(p)); err != nil {
			code := wire.CodeBadRequest
			if errors.Is(err, errEnded) {
				code = wire.CodeConflict
			}
			c.nc.Write(frame.AppendJSON(nil, frame.Error, frame.ErrorDetail{Code: code, Message: err.Error()}))
			return
		}
		c.nc.Write(frame.Append(nil, frame.Done, nil))
	case frame.Attach:
		var a frame.AttachRequest
		if err := frame.ParseJSON(p, &a); err != nil {
			c.refuse(wire.CodeBadRequest, err)
			return
		}
		c.nc.SetDeadline(time.Time{})
		c.follow(r, a)
	default:
		c.refuse(wire.CodeBadRequest, frame.ErrMalformed)
	}
}

func (c *conn) refuse(code string, err error) {
	c.nc.SetWriteDeadline(time.Now().Add(helloTimeout))
	c.nc.Write(frame.AppendJSON(nil, frame.Error, frame.ErrorDetail{Code: code, Message: err.Error()}))
}

var errTooManyClients = fmt.Errorf("too many clients on this session (limit %d)", maxClients)

// attach registers c under the name a.Client, and returns the spool's state at that moment and the offset at which c starts.
// It closes any previous connection with that name, which may have died unnoticed and would stall the output until it timed out.
func (c *conn) attach(a frame.AttachRequest) (st outputspool.State, from int64, _ error) {
	s := c.s
	s.mu.Lock()
	defer s.mu.Unlock()

	for old := range s.conns {
		if old != c && a.Client != "" && old.request.Client == a.Client {
			old.attached.Store(false)
			old.nc.Close()
		}
	}

	if s.attached() >= maxClients {
		return st, 0, errTooManyClients
	}

	st = s.spool.State()
	from = a.From
	if from < 0 || from > st.End {
		from = st.End
	}

	if err := c.claimInput(a); err != nil {
		return st, 0, err
	}

	c.forgiveReplies(from, st.End) // the client strips the queries from missed output
	s.stopAwaitingClient()
	c.request = a
	c.outbox.tail = tailState{redraw: a.Redraw}
	s.addReader(a)
	c.acked.Store(from)
	c.attached.Store(true)
	s.noteAttached(c, st.End)
	return st, from, nil
}

// claimInput sets c.writer. The caller holds session.mu.
func (c *conn) claimInput(a frame.AttachRequest) (err error) {
	if c.s.input == nil || a.Writer == "" {
		return nil
	}
	c.writer, c.inputFrom, err = c.s.input.claim(a.Writer, c)
	if err == nil && !a.Reconnect {
		c.noteActive()
	}
	return err
}

// follow serves one attached client. This goroutine sends, and another one receives.
func (c *conn) follow(r *frame.Reader, a frame.AttachRequest) {
	st, from, err := c.attach(a)
	if err != nil {
		c.refuse(wire.CodeBusy, err)
		return
	}

	c.s.ack()
	answer := frame.AttachedAnswer{
		Session:  c.s.cfg.ID,
		State:    c.s.info().State,
		Oldest:   st.Oldest,
		End:      st.End,
		PTY:      c.s.cfg.PTY != nil,
		AckEvery: c.s.spool.AckInterval(),
	}

	answer.Window = frame.MaxWindow
	answer.Confirm = a.Confirms
	answer.Text = a.Text
	answer.TimesOutput = true
	if a.Tail {
		answer.AckEvery = frame.MaxData
	}

	answer.Input = c.s.input != nil && c.s.input.w != nil
	answer.Stdin = c.inputFrom
	if c.writer != nil {
		defer c.s.input.release(c.writer, c)
	}

	c.size = windowSize{a.Rows, a.Cols}
	if !a.Reconnect || c.s.clients() == 1 {
		c.s.terminal.resize(c.size)
	}

	socket.WidenBuffer(c.nc) // if a whole batch fits in the socket buffer, the command need not wait for the client
	first, next := c.appendTranscript(frame.AppendJSON(nil, frame.Attached, answer), from, st.End)
	c.outbox.open(first, c.s.spool.Cursor(next))
	received := make(chan struct{})

	go func() { // this goroutine ends when the connection is closed below
		defer close(received)
		if err := c.receive(r, c.writer); err != nil {
			c.fail(err)
		} else {
			close(c.clientLeft)
			c.nc.Close()
		}
	}()

	c.send()
	if t, ok := c.nc.(*net.TCPConn); ok && t.CloseWrite() == nil {
		<-received // read to the end first: closing TCP with unread input would discard the data that is still being sent
	}
	if c.outbox.sentExit && a.Confirms {
		<-received // session.drain limits this wait
	}
	if c.outbox.sentExit && !c.dropped.Load() { // Received can be lost when fleet exits, so the client's own close counts too
		c.s.markRead(max(from, c.outbox.tail.missedEnd), st.Oldest)
	}

	c.nc.Close()
	<-received
}

// receive processes the client's frames. It returns nil when the client has disconnected.
func (c *conn) receive(r *frame.Reader, w *writer) error {
	silence := time.AfterFunc(reconnectWindow, func() { c.setSilent(true) })
	defer silence.Stop()

	absence := time.AfterFunc(awayAfter, func() { c.setAway(true) })
	defer absence.Stop()

	lastReceivedAt := time.Now()
	for {
		t, p, err := r.Next()
		if err != nil {
			if errors.Is(err, frame.ErrMalformed) {
				return err
			}
			c.dropped.Store(errors.Is(err, net.ErrClosed))
			return nil
		}

		if c.sleptThroughOutput(lastReceivedAt) {
			c.dropped.Store(true)
			return nil // the client reconnects, and decides whether to resend its keys
		}

		lastReceivedAt = time.Now()
		silence.Reset(reconnectWindow)
		c.setSilent(false)
		absence.Reset(awayAfter)
		c.setAway(false)

		switch t {
		case frame.Stdin, frame.StdinEOF:
			offset, data, err := frame.ParseData(p)
			if err != nil {
				return err
			}

			if w == nil {
				if c.s.input == nil {
					c.acknowledge(offset + int64(len(data))) // the command never started, so nobody will read the input
					continue
				}
				return errors.New("cannot accept input: the client attached without a writer name")
			}

			c.s.terminal.noteInput(data, c.size)
			c.s.noteFocusReport(data)
			if err := c.s.input.offer(w, c, offset, data, t == frame.StdinEOF); err != nil {
				return err
			}
		case frame.Signal:
			if c.s.cmd != nil {
				c.s.cmd.job.signal(string(p)) // an attached client gets no answer to a signal
			}
		case frame.Resize:
			rows, cols, err := frame.ParseResize(p)
			if err != nil {
				return err
			}
			c.size = windowSize{rows, cols}
			c.s.terminal.resize(c.size)
		case frame.Ack:
			offset, err := frame.ParseOffset(p)
			if err != nil {
				return err
			}
			c.recordAck(offset)
		case frame.Received:
			c.recordAck(c.s.spool.State().End)
			return nil
		case frame.Ping:
			if len(p) <= 64 {
				c.queueControl(frame.Append(nil, frame.Pong, p))
			}
		case frame.Hello, frame.Attach, frame.Query:
			return frame.ErrMalformed
		}
	}
}

// sleptThroughOutput reports whether a user's terminal has been gone for longer than any stall, while the program printed.
// Keys from such a connection can arrive long after the client has given it up.
func (c *conn) sleptThroughOutput(lastReceivedAt time.Time) bool {
	isWindow := c.s.terminal != nil && c.request.Terminal && c.request.Writer != ""
	isOverdue := c.request.Confirms && time.Since(lastReceivedAt) > frame.Heartbeat+frame.MaxStall
	return isWindow && isOverdue && c.s.lastOutput.Load() > lastReceivedAt.UnixNano() && !c.s.hasExited()
}

// recordAck records that the client has the output below an offset.
func (c *conn) recordAck(offset int64) {
	if offset <= c.acked.Load() {
		return
	}

	c.acked.Store(offset)
	c.s.lastTaken.Store(time.Now().UnixNano())
	c.s.ack()
	if c.request.Tail {
		c.wakeSender()
	}
	if c.request.Terminal && c.reconnectTimeout() == 0 {
		c.s.terminal.noteLeaving()
	}
}

// takeControl appends the waiting control frames to b. If the client must be disconnected because
// of an error, takeControl also returns that error.
func (c *conn) takeControl(b []byte) ([]byte, *frame.ErrorDetail) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b = append(b, c.out...)
	c.out = c.out[:0]
	if c.taken > c.announced {
		b = frame.AppendOffset(b, frame.StdinAck, c.taken)
		c.announced = c.taken
	}
	return b, c.failure
}

// queueControl queues a control frame. It drops the frame if the queue is full, which happens when a client
// sends pings but never reads.
func (c *conn) queueControl(b []byte) {
	c.mu.Lock()
	if len(c.out) < 4<<10 {
		c.out = append(c.out, b...)
	}
	c.mu.Unlock()
	c.wakeSender()
}

// acknowledge records how many bytes of input the command has read. This number is sent to the
// client with the next frame, or at once if a quarter of the smallest window has been read since
// the last report.
func (c *conn) acknowledge(taken int64) {
	if c == nil {
		return
	}
	c.mu.Lock()
	c.taken = max(c.taken, taken)
	due := c.taken-c.announced >= frame.Window/4
	c.mu.Unlock()
	if due {
		c.wakeSender()
	}
}

func (c *conn) fail(err error) {
	c.mu.Lock()
	c.failure = &frame.ErrorDetail{Code: wire.CodeBadRequest, Message: err.Error()}
	c.mu.Unlock()
	c.wakeSender()
}

func (c *conn) wakeSender() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}
