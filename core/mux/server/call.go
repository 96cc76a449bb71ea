package server

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"syscall"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/mux/frontend"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/socket"
)

const (
	// maxEarlyOutput is how many bytes of output can be buffered before BeginSession. This amount fits into a pipe, so
	// Begin never blocks on the client when it flushes the buffer.
	maxEarlyOutput = 32 << 10
	// maxBufferedOutput is how many bytes of output are buffered before they are flushed to the pipe.
	maxBufferedOutput = 256 << 10
	// frameHeadroom is the space reserved for a frame header in front of the collected output.
	frameHeadroom = 9
)

// Call is a command that the mux runs for its client, the program fleet. Package frontend describes
// how the two programs work together.
type Call struct {
	*frontend.Request
	signalRouter
	commandID        string // see CommandIDOf
	server           *Server
	conn             net.Conn
	outputPipe       *os.File
	clientReady      chan struct{} // closed when the client has sent frontend.Go
	clientGone       chan struct{} // closed when the client has disconnected
	input            chan []byte   // the input that the client has sent
	reusableInputBuf chan []byte   // a buffer whose input the command has read

	mu             sync.Mutex // held while something is written to the pipe
	begun          bool
	earlyOutput    []byte // frames buffered until BeginSession is called
	ctx            context.Context
	autoBegin      bool  // call BeginSession automatically when earlyOutput is full (see EnableAutoBegin)
	clientWriteErr error // set when the client reports that it cannot write the output
	cancelSession  context.CancelCauseFunc
	frameKind      byte   // the frame kind of the buffered output, such as frontend.Stdout
	outputFrame    []byte // space for a frame header, followed by the collected output
}

// serveCall runs a command on behalf of a client. If it returns without calling Call.BeginSession, the client falls back
// to running the command itself.
func (s *Server) serveCall(ctx context.Context, h mux.Hello, conn net.Conn) {
	socket, ok := conn.(*net.UnixConn)
	if !ok || s.RunCommand == nil || h.Build.ProgramModTime != s.Build.ProgramModTime {
		return
	}

	conn.SetReadDeadline(time.Now().Add(messageTimeout))
	pipe, err := mux.ReceiveFile(socket)
	if err != nil || pipe == nil {
		return
	}
	defer pipe.Close()

	text, err := mux.ReadRawMessage(conn, frontend.MaxRequest)
	if err != nil {
		return
	}

	req, err := frontend.ParseRequest(string(text))
	if err != nil || !wire.IsSessionID(req.SessionID) {
		return
	}

	leave, ok := s.ScriptLease.admit(req.SessionID)
	if !ok {
		return
	}
	defer leave()

	conn.SetReadDeadline(time.Time{})
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	c := &Call{Request: req, commandID: rand.Text(), server: s, ctx: ctx, conn: conn, outputPipe: pipe,
		clientReady: make(chan struct{}), clientGone: make(chan struct{}),
		input: make(chan []byte, 1), reusableInputBuf: make(chan []byte, 1), outputFrame: make([]byte, frameHeadroom, frameHeadroom+4096)}
	end := context.AfterFunc(ctx, func() { pipe.Close() }) // unblocks a write if the client has stopped reading
	defer end()

	var wg sync.WaitGroup
	defer wg.Wait()
	defer conn.Close()

	wg.Go(func() {
		c.readFrames()
		close(c.clientGone)
		c.hangUp()
		cancel()
	})

	exit, ok := s.runCommandCatchingPanic(ctx, c)
	s.awaitFurtherLogins(ctx, c.commandID)

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.begun && ok {
		c.flush()
		pipe.Write(frontend.AppendFrameHeader(nil, frontend.Exit, int64(exit)))
	}
}

// runCommandCatchingPanic calls Config.RunCommand, and returns ok=false if RunCommand panics. It logs the panic. The mux's
// other commands keep running, and fleet-host takes over the one that panicked.
func (s *Server) runCommandCatchingPanic(ctx context.Context, c *Call) (exit int, ok bool) {
	defer func() {
		value := recover()
		if value != nil && s.PanicLog != nil {
			// The report omits the command line, which can hold secrets.
			fmt.Fprintf(s.PanicLog, "%s fleet-host %s: panic in a command: %v\n\n%s\n",
				time.Now().UTC().Format(time.RFC3339), s.Build.Version, value, debug.Stack())
		}
	}()
	return s.RunCommand(ctx, c), true
}

// readFrames receives the client's frames and acts on them until the client disconnects.
func (c *Call) readFrames() {
	began := false
	for {
		kind, n, err := frontend.ReadFrameHeader(c.conn)
		switch {
		case err != nil:
			return
		case kind == frontend.Go && !began:
			began = true
			close(c.clientReady)
		case kind == frontend.Signal:
			c.deliver(syscall.Signal(n))
		case kind == frontend.WriteFailed:
			c.recordWriteFailure(syscall.Errno(n))
		case kind == frontend.Input && n <= frontend.MaxInput:
			p := c.inputBuffer(int(n))
			if _, err := io.ReadFull(c.conn, p); err != nil {
				return
			}
			select {
			case c.input <- p:
			default: // the client sent unrequested input
				return
			}
		default:
			return
		}
	}
}

// inputBuffer returns n bytes of space, from the previous input if possible.
func (c *Call) inputBuffer(n int) []byte {
	select {
	case p := <-c.reusableInputBuf:
		return slices.Grow(p[:0], n)[:n]
	default:
		return make([]byte, n)
	}
}

// recordWriteFailure records that the client cannot write the output, and cancels the context that BeginSession
// returned.
func (c *Call) recordWriteFailure(no syscall.Errno) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cancelSession != nil && c.clientWriteErr == nil {
		c.clientWriteErr = &fs.PathError{Op: "write", Path: os.Stdout.Name(), Err: no} // the error that a direct write to standard output would return
		c.cancelSession(fmt.Errorf("%w: %w", agentclient.ErrOutputWrite, no))
	}
}

// Begun reports whether BeginSession has succeeded.
func (c *Call) Begun() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.begun
}

// BeginSession waits until the client is ready, announces the start of the session, and returns the session's ID and
// context. "input" says whether the command reads standard input. If BeginSession fails, the command must not start
// anything. If the client later cannot write the output, the context is canceled with agentclient.ErrOutputWrite as
// its cause.
func (c *Call) BeginSession(ctx context.Context, input bool) (session string, sessionCtx context.Context, err error) {
	select {
	case <-c.clientReady:
	case <-c.clientGone:
		return "", nil, net.ErrClosed
	case <-ctx.Done():
		return "", nil, ctx.Err()
	}

	answer := []byte{frontend.Begin}
	if input {
		answer[0] = frontend.BeginRead
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.begun {
		return c.SessionID, ctx, nil
	}

	sessionCtx, c.cancelSession = context.WithCancelCause(ctx)
	c.conn.SetWriteDeadline(time.Now().Add(messageTimeout))
	if _, err := c.conn.Write(answer); err != nil {
		return "", nil, err
	}

	c.conn.SetWriteDeadline(time.Time{})
	c.begun = true
	if len(c.earlyOutput) > 0 {
		_, err = c.outputPipe.Write(c.earlyOutput)
	}

	return c.SessionID, sessionCtx, err
}

// EnableAutoBegin enables streaming of long output: Begin is called automatically once more than maxEarlyOutput bytes are
// buffered. By default, exceeding that limit before BeginSession is a write error.
func (c *Call) EnableAutoBegin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.autoBegin = true
}

// Stderr returns the writer for the standard error of the session.
func (c *Call) Stderr() io.Writer { return c.Writer(frontend.Stderr) }

// errNotConnected means that the command has not begun and there is no SSH connection to the machine. The command is
// then left to fleet-host, which can show messages to the person while it connects.
var errNotConnected = errors.New("there is no connection")

// Do is the in-process equivalent of mux.Client.Do. h.RouteKey must be the digest of the SSH configuration that
// "route" returns (see mux.RouteKeyOf).
func (c *Call) Do(ctx context.Context, h mux.Hello, route mux.RouteFunc) (net.Conn, *mux.Answer, error) {
	if h.Op == mux.OpState {
		return nil, &mux.Answer{ConnState: c.server.connState(h)}, nil
	}
	if h.Op != mux.OpStream && h.Op != mux.OpLane && h.Op != mux.OpWatch && h.Op != mux.OpToken {
		return nil, nil, fault.Usagef("unknown request %q", h.Op)
	}

	req := &requester{server: c.server, inProcessCall: c, routeFunc: route, hello: h}
	far, m, leave, err := req.openTokenAndStream(ctx)
	if err != nil {
		return nil, nil, err
	}

	if far == nil {
		leave()
		return nil, m, nil
	}

	return &inProcessStream{far, sync.OnceFunc(leave)}, m, nil
}

// HasConnToAlias reports whether this process has an SSH connection to the given ssh_config host alias. This lets
// the caller decline a command early, without resolving the alias.
func (c *Call) HasConnToAlias(alias string) bool {
	c.server.mu.Lock()
	conns := c.server.sortedConns()
	c.server.mu.Unlock()
	return slices.ContainsFunc(conns, func(w *sharedConn) bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.liveConn() != nil && w.sshRoute != nil && w.sshRoute.Target.Alias == alias
	})
}

// inProcessStream is a stream to an agent for a command that runs in this process.
type inProcessStream struct {
	net.Conn
	releaseConn func()
}

// CloseWrite shuts down the sending side of the stream.
func (s *inProcessStream) CloseWrite() error { return socket.CloseWrite(s.Conn) }

func (s *inProcessStream) Close() error {
	defer s.releaseConn()
	return s.Conn.Close()
}

// ReportOutputGap tells the client that the next n bytes of the session's output are missing, because the
// machine has deleted them.
func (c *Call) ReportOutputGap(n int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.flush()
	c.outputPipe.Write(frontend.AppendFrameHeader(nil, frontend.Gap, n))
}

// Writer returns a writer for one of the client's streams: frontend.Stdout, frontend.Stderr or frontend.Notice. Before
// BeginSession, up to maxEarlyOutput bytes are buffered. If BeginSession is never called, this buffer is discarded, because
// fleet-host reruns the command. After BeginSession, notices are written at once, and other output is buffered until
// Flush is called or maxBufferedOutput is reached.
func (c *Call) Writer(kind byte) io.Writer { return frameWriter{c, kind} }

// SendMachineID tells the client which machine the command has resolved. Call it before BeginSession.
func (c *Call) SendMachineID(id string) error {
	_, err := io.WriteString(c.Writer(frontend.Machine), id)
	return err
}

type frameWriter struct {
	call      *Call
	frameKind byte
}

// TerminalWidth returns the width of the client's terminal (see command.TerminalWidth).
func (w frameWriter) TerminalWidth() int {
	if w.frameKind != frontend.Stdout {
		return 0
	}
	return w.call.Request.TerminalWidth
}

// errNotBegun means that BeginSession has not succeeded, so the client must run the command itself.
var errNotBegun = errors.New("the command has not started")

func (w frameWriter) Write(p []byte) (int, error) {
	c := w.call
	c.mu.Lock()
	defer c.mu.Unlock()

	if !c.begun && len(c.earlyOutput)+frameHeadroom+len(p) > maxEarlyOutput {
		if !c.autoBegin {
			return 0, errNotBegun
		}
		c.mu.Unlock()
		_, _, err := c.BeginSession(c.ctx, false)
		c.mu.Lock()
		if err != nil {
			return 0, err
		}
	}

	if !c.begun {
		c.earlyOutput = append(frontend.AppendFrameHeader(c.earlyOutput, w.frameKind, int64(len(p))), p...)
		return len(p), nil
	}

	return len(p), c.bufferOutput(w.frameKind, p)
}

// bufferOutput adds p to the collected output. The caller holds c.mu.
func (c *Call) bufferOutput(kind byte, p []byte) error {
	if c.clientWriteErr != nil && kind != frontend.Notice { // notices still go through, since one may report this very error
		return c.clientWriteErr
	}

	for len(p) > 0 {
		if c.frameKind != kind || len(c.outputFrame) == frameHeadroom+maxBufferedOutput {
			if err := c.flush(); err != nil {
				return err
			}
			c.frameKind = kind
		}
		n := min(len(p), frameHeadroom+maxBufferedOutput-len(c.outputFrame))
		c.outputFrame = append(c.outputFrame, p[:n]...)
		p = p[n:]
	}

	if kind == frontend.Notice {
		return c.flush()
	}

	return nil
}

// Flush writes the collected output to the pipe.
func (c *Call) Flush() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.flush()
}

// flush is like Flush. The caller holds c.mu.
func (c *Call) flush() error {
	n := len(c.outputFrame) - frameHeadroom
	if n == 0 {
		return nil
	}

	c.outputFrame[0] = c.frameKind
	binary.BigEndian.PutUint64(c.outputFrame[1:], uint64(n))
	_, err := c.outputPipe.Write(c.outputFrame)

	c.outputFrame = c.outputFrame[:frameHeadroom]
	if err != nil {
		return net.ErrClosed // not EPIPE, because EPIPE means that the client cannot write its output
	}

	return nil
}

// Input returns the client's standard input. Data is fetched on demand, so the client never reads ahead.
func (c *Call) Input() io.Reader { return &inputReader{call: c} }

type inputReader struct {
	call   *Call
	buf    []byte // the latest input
	unread []byte // its unread part
	eof    bool
}

func (i *inputReader) Read(p []byte) (int, error) {
	c := i.call
	if len(i.unread) == 0 && !i.eof {
		if !c.Begun() {
			return 0, errNotBegun
		}

		select {
		case c.reusableInputBuf <- i.buf:
			i.buf = nil
		default:
		}
		if _, err := c.conn.Write([]byte{frontend.Input}); err != nil {
			return 0, agentclient.ErrDetached // not io.EOF, because the command must not take this for the end of its input
		}

		select {
		case i.buf = <-c.input:
			i.unread = i.buf
			i.eof = len(i.unread) == 0
		case <-c.clientGone:
			return 0, agentclient.ErrDetached
		}
	}

	if i.eof {
		return 0, io.EOF
	}

	n := copy(p, i.unread)
	i.unread = i.unread[n:]
	return n, nil
}
