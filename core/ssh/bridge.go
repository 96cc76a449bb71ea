package ssh

import (
	"cmp"
	"context"
	"errors"
	"net"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// A bridge is the gateway without sudo: an SSH server in one session, whose channels lead to the agent's sockets.
//
// The main bridge can carry every stream, and the scripts for which the server has no session left. However, its channels
// share the session's window, which is tiny on dropbear, and any stream may turn out to be bulky. A stream therefore shares
// a bridge only if no other can start. Bridges outlive their streams, because dropbear 2022.83 drops a session that
// begins while another ends. Each decides for itself when to exit, since only it knows what it has yet to deliver.

const (
	maxBridges = 16
	// maxBridgedWrite lets a packet of the bridge fit into one of the outer connection.
	maxBridgedWrite = 32<<10 - 128
	// bridgeRetryDelay is how long streams share the running bridges after another has failed to start.
	bridgeRetryDelay = time.Minute
)

// startBridgeScript first tries the program without input, so that an old or broken one leaves the shell usable for an update.
// It ignores the other versions, because they may have been rolled back for a reason.
const startBridgeScript = `set -- "$1/current/fleet-plugins" ` + wire.BridgeSubcommand + ` "$1" "$2"
if "$@" </dev/null >/dev/null 2>&1; then "$@"; exit; fi
echo old`

var errNoBridge = errors.New("the agent has no bridge that carries several streams")

// bridgePool holds the running bridges of a connection.
type bridgePool struct {
	mainStartMu sync.Mutex
	main        atomic.Pointer[bridge]

	mu       sync.Mutex
	running  []*bridge
	starting int
	failedAt time.Time
}

type bridge struct {
	*ssh.Client
	pool    *bridgePool
	streams atomic.Int32 // without spares; it grows only under pool.mu
}

// leastUsed returns nil if no bridge runs. mayShare is false if that bridge is in use and another can start. p.mu must be held.
func (p *bridgePool) leastUsed() (b *bridge, mayShare bool) {
	if len(p.running) == 0 {
		return nil, false
	}
	b = slices.MinFunc(p.running, func(x, y *bridge) int { return cmp.Compare(x.streams.Load(), y.streams.Load()) })
	isFull := len(p.running)+p.starting >= maxBridges || time.Since(p.failedAt) < bridgeRetryDelay
	return b, isFull || b.streams.Load() == 0
}

// add keeps a bridge in the pool until it exits. p.mu must be held.
func (p *bridgePool) add(b *bridge) {
	p.running = append(p.running, b)
	go func() { // this goroutine ends with the bridge, or with the connection
		b.Wait()
		p.remove(b)
	}()
}

func (p *bridgePool) remove(b *bridge) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.main.CompareAndSwap(b, nil)
	p.running = slices.DeleteFunc(p.running, func(other *bridge) bool { return other == b })
}

// mainBridge starts the main bridge, unless it runs already.
func (c *Conn) mainBridge(ctx context.Context, dirs agentpath.Dirs) (*bridge, error) {
	p := &c.bridges
	p.mainStartMu.Lock()
	defer p.mainStartMu.Unlock()

	if b, err := p.main.Load(), c.checkHostKeyConfirmed(); b != nil || err != nil {
		return b, err
	}

	// Callers poll the agent with short deadlines, and the shell may hold the install lock.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), agentdDialTimeout)
	defer cancel()
	defer c.closeIfCancelHangs(ctx)()

	sh, reused, err := c.takeOrOpenShell(ctx)
	if err != nil {
		return nil, err
	}
	b, err := c.startBridge(ctx, sh, dirs, wire.BridgeMain)
	if reused && err != nil && !errors.Is(err, errNoBridge) { // the shell may have ended while it was idle
		if sh, err = c.openShell(ctx); err == nil {
			b, err = c.startBridge(ctx, sh, dirs, wire.BridgeMain)
		}
	}
	if err != nil {
		return nil, err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.main.Store(b)
	p.add(b)
	sh.onClose() // scripts that wait for this shell now get a session from the bridge
	return b, nil
}

func (c *Conn) startExtraBridge(ctx context.Context, dirs agentpath.Dirs) (*bridge, error) {
	defer c.closeIfCancelHangs(ctx)()

	session, err := c.client.NewSession()
	if err != nil {
		return nil, err
	}
	sh, err := c.startShell(ctx, newShell(session, func() {}), "")
	if err != nil {
		return nil, err
	}
	return c.startBridge(ctx, sh, dirs, wire.BridgeExtra)
}

// startBridge hands a shell over to a bridge, whose end closes it.
func (c *Conn) startBridge(ctx context.Context, sh *shell, dirs agentpath.Dirs, role string) (*bridge, error) {
	defer context.AfterFunc(ctx, sh.close)()

	answer, err := runGatewayScript(sh, startBridgeScript, dirs.Data, role)
	if err == nil && answer != wire.GatewayReady {
		c.keepIdleOrClose(sh)
		return nil, errNoBridge
	}

	b := &bridge{pool: &c.bridges}
	if err == nil {
		b.Client, err = logInAtGateway(sh)
	}
	if err != nil {
		sh.close()
		return nil, c.scriptError(ctx, err, sh)
	}
	return b, nil
}

// reserveStream chooses the bridge for a new stream, and counts that stream.
func (c *Conn) reserveStream(ctx context.Context, dirs agentpath.Dirs, main *bridge) *bridgedStream {
	p := &c.bridges
	p.mu.Lock()
	defer p.mu.Unlock()

	b, mayShare := p.leastUsed()
	if !mayShare {
		p.starting++
		p.mu.Unlock()
		extra, err := c.startExtraBridge(ctx, dirs)
		p.mu.Lock()
		p.starting--

		if err == nil {
			p.add(extra)
		} else if ctx.Err() == nil {
			c.notef("cannot start another bridge at %s, so streams share one: %v", c.Config, err)
			p.failedAt = time.Now()
		}
		b, _ = p.leastUsed()
	}

	stream := &bridgedStream{bridge: cmp.Or(b, main)}
	stream.count()
	return stream
}

// dialBridged opens a stream to one of the agent's sockets. It tries once more if the bridge has just exited.
func (c *Conn) dialBridged(ctx context.Context, dirs agentpath.Dirs, socket string) (conn net.Conn, err error) {
	for range 2 {
		b, startErr := c.mainBridge(ctx, dirs)
		if startErr != nil {
			return nil, startErr
		}

		stream := &bridgedStream{bridge: b}
		if socket != agentpath.MintSocket { // a token needs no window
			stream = c.reserveStream(ctx, dirs, b)
		}
		conn, err = stream.open(ctx, path.Join(dirs.Runtime, socket))
		if _, refused := errors.AsType[*ssh.OpenChannelError](err); err == nil || refused || ctx.Err() != nil {
			break
		}
		c.bridges.remove(stream.bridge)
	}
	return conn, err
}

// dialSpare opens an uncounted stream at the bridge that is most likely to be free when the stream is needed.
func (p *bridgePool) dialSpare(ctx context.Context, socketPath string) (net.Conn, error) {
	p.mu.Lock()
	b, mayShare := p.leastUsed()
	if b != nil && !mayShare {
		b = p.running[len(p.running)-1] // the older ones have the long streams
	}
	p.mu.Unlock()

	if b == nil {
		return nil, errNoBridge
	}
	return (&bridgedStream{bridge: b}).open(ctx, socketPath)
}

type bridgedStream struct {
	Stream
	bridge    *bridge
	isCounted atomic.Bool
}

func (s *bridgedStream) open(ctx context.Context, socketPath string) (net.Conn, error) {
	conn, err := s.bridge.DialContext(ctx, "unix", socketPath)
	if err != nil {
		s.uncount()
		return nil, err
	}
	s.Stream = conn.(Stream)
	return s, nil
}

func (s *bridgedStream) count() {
	s.isCounted.Store(true)
	s.bridge.streams.Add(1)
}

func (s *bridgedStream) uncount() {
	if s.isCounted.Swap(false) {
		s.bridge.streams.Add(-1)
	}
}

func (s *bridgedStream) Write(p []byte) (n int, err error) {
	for written := 0; n < len(p) && err == nil; n += written {
		written, err = s.Stream.Write(p[n:min(len(p), n+maxBridgedWrite)])
	}
	return n, err
}

func (s *bridgedStream) Close() error {
	s.uncount()
	return s.Stream.Close()
}

// ClaimSpare must precede the use of a stream from DialSpare. It returns false if a new stream would get a less busy bridge.
func ClaimSpare(spare net.Conn) bool {
	s, isBridged := spare.(*bridgedStream)
	if !isBridged {
		return true
	}

	s.bridge.pool.mu.Lock()
	defer s.bridge.pool.mu.Unlock()

	best, mayShare := s.bridge.pool.leastUsed()
	if !mayShare || s.bridge.streams.Load() > best.streams.Load() {
		return false
	}
	s.count()
	return true
}
