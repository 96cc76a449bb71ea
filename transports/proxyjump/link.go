package proxyjump

import (
	"cmp"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/plugins/sdk"
)

const (
	// lingerTime is how long a shared link stays open without a user, so that a command that visits one machine after
	// the other logs in once.
	lingerTime = 10 * time.Second
	// freshTime is how long after its last data a link counts as alive without a test.
	freshTime = 500 * time.Millisecond
	// silenceTime is how long a link can stay silent after a keepalive before a new login replaces it.
	silenceTime = 2 * time.Second
)

// link is the login to one jump host. Its users are routes, and the links to the jump hosts behind it.
//
//   - For each Hop.Login, at most one login is in progress. Other connections wait for it.
//   - If the jump host cannot be reached, the waiting connections fail with the same error. If a key was refused or the
//     dial was canceled, the next one asks its host process, which decides whether it tries again.
//   - Every connection has its host process verify the host key, also if the login exists already.
//   - A link that has ended or stays silent gets no new users. Its present users keep it, because it may only be slow.
type link struct {
	transport *Transport
	login     string // Hop.Login
	parent    *link  // the link to the previous jump host; nil for the first

	// The connection that logs in sets these fields before it closes `ready`.
	ready      chan struct{}
	client     *ssh.Client // nil if the login has failed
	hostKey    []byte
	failure    error // the error that waiting connections share, if any
	failedAt   int   // the index of the jump host that `failure` is about
	keyRefused atomic.Bool

	ended          chan struct{}          // closed when the SSH connection has ended
	why            error                  // valid after `ended` is closed
	program        atomic.Pointer[string] // how the ProxyCommand under the link has ended
	lastReceivedAt atomic.Int64           // when data last arrived, in Unix nanoseconds: the wall clock also runs during a suspend

	closing sync.Once
	closed  chan struct{}

	// Transport.mu guards these fields.
	users  int
	linger *time.Timer
}

// acquire returns the link for a Hop.Login, and counts the caller as a user. If the link is new, the caller must log
// in, and then call succeed or fail.
func (t *Transport) acquire(login string, parent *link) (l *link, isNew bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.closed {
		return nil, false, net.ErrClosed
	}

	l = t.shared[login]
	if l != nil && l.parent == parent {
		l.users++
		return l, false, nil
	}

	if t.open == nil {
		t.open, t.shared = map[*link]bool{}, map[string]*link{}
	}

	l = &link{transport: t, login: login, parent: parent, users: 1,
		ready: make(chan struct{}), ended: make(chan struct{}), closed: make(chan struct{})}
	if parent != nil {
		parent.users++
	}
	if login != "" {
		t.shared[login] = l
	}

	return l, true, nil
}

// succeed makes a new link available to the connections that wait for it.
func (l *link) succeed() error {
	go func() { // this goroutine ends with the connection, which link.close closes
		l.why = l.client.Wait()
		l.retire()
		close(l.ended)
	}()

	close(l.ready)
	t := l.transport

	t.mu.Lock()
	defer t.mu.Unlock()

	if t.closed {
		return net.ErrClosed
	}

	t.open[l] = true
	return nil
}

// fail wakes the connections that wait for a new link, and releases it.
func (l *link) fail() {
	l.retire()
	close(l.ready)
	l.release()
}

// await waits for another connection's login. If the link is not usable and the error is nil, the caller can try again.
func (l *link) await(ctx context.Context) (usable bool, err error) {
	select {
	case <-l.ready:
	case <-ctx.Done():
		return false, ctx.Err()
	}

	if l.client == nil {
		return false, l.failure
	}
	if l.alive(ctx) {
		return true, nil
	}
	if ctx.Err() == nil {
		l.retire()
	}

	return false, ctx.Err()
}

// alive reports whether the jump host still answers. A NAT can forget an idle connection without telling either end.
func (l *link) alive(ctx context.Context) bool {
	lastReceived := l.lastReceivedAt.Load()
	if time.Since(time.Unix(0, lastReceived)).Abs() < freshTime {
		return !l.hasEnded()
	}

	answered := make(chan error, 1)
	go func() { // this goroutine ends with the answer or the connection
		_, _, err := l.client.SendRequest("keepalive@openssh.com", true, nil)
		answered <- err
	}()

	timer := time.NewTimer(cmp.Or(l.transport.silenceTime, silenceTime))
	defer timer.Stop()

	select {
	case err := <-answered:
		return err == nil
	case <-timer.C:
		return l.lastReceivedAt.Load() != lastReceived // the answer can queue behind the data of other streams
	case <-ctx.Done():
		return false
	}
}

// retire keeps further connections from using the link.
func (l *link) retire() {
	t := l.transport
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.shared[l.login] == l {
		delete(t.shared, l.login)
	}
}

// release removes one user. Without users, a shared link is closed after lingerTime, and any other at once.
func (l *link) release() {
	t := l.transport
	t.mu.Lock()
	l.users--
	unused := l.users == 0
	lingers := unused && t.shared[l.login] == l && !t.closed
	if lingers {
		if l.linger != nil {
			l.linger.Stop()
		}
		l.linger = time.AfterFunc(cmp.Or(t.lingerTime, lingerTime), l.closeIfUnused)
	}
	t.mu.Unlock()

	if unused && !lingers {
		l.close()
	}
}

func (l *link) closeIfUnused() {
	t := l.transport
	t.mu.Lock()
	unused := l.users == 0
	if unused && t.shared[l.login] == l {
		delete(t.shared, l.login)
	}
	t.mu.Unlock()
	if unused {
		l.close()
	}
}

// l.close closes the connection and ends its ProxyCommand. The login must have ended.
func (l *link) close() {
	l.closing.Do(func() {
		l.transport.mu.Lock()
		delete(l.transport.open, l)
		l.transport.mu.Unlock()
		close(l.closed)
		// Release the parent first, for the reason that stream.Close gives.
		if l.parent != nil {
			l.parent.release()
		}
		if l.client != nil {
			l.client.Close()
		}
	})
}

func (l *link) hasEnded() bool { return isClosed(l.ended) }

func (l *link) isClosed() bool { return isClosed(l.closed) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// lossReason says why the connection has ended.
func (l *link) lossReason() string {
	if how := l.program.Load(); how != nil {
		return *how
	}
	if l.why != nil {
		return "the connection was lost: " + l.why.Error()
	}
	return "the connection was lost"
}

// activityConn records in its link when data arrives.
type activityConn struct {
	net.Conn
	link *link
}

func (c activityConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.link.lastReceivedAt.Store(time.Now().UnixNano())
	}
	return n, err
}

// programHost is the TransportHost of the ProxyCommand under a link. It reports to the connection that started the
// program, and keeps the report of the program's end for the link's other users.
type programHost struct {
	sdk.TransportHost
	link *link
}

func (h programHost) Lost(ctx context.Context, hop, reason string) {
	h.link.program.Store(&reason)
	h.TransportHost.Lost(ctx, hop, reason)
}
