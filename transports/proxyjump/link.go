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
	// idleTimeout is how long a shared link stays open without a user, so that a command that visits one machine after
	// the other logs in once.
	idleTimeout = 10 * time.Second
	// freshWindow is how long after its last data a link counts as alive without a test.
	freshWindow = 500 * time.Millisecond
	// keepaliveTimeout is how long a link can stay silent after a keepalive before a new login replaces it.
	keepaliveTimeout = 2 * time.Second
)

// jumpHostLink is the login to one jump host. Its users are routes, and the links to the jump hosts behind it.
//
//   - For each Hop.Login, at most one login is in progress. Other connections wait for it.
//   - If the jump host cannot be reached, the waiting connections fail with the same error. If a key was refused or the
//     dial was canceled, the next one asks its host process, which decides whether it tries again.
//   - Every connection has its host process verify the host key, also if the login exists already.
//   - A link that has ended or stays silent gets no new users. Its present users keep it, because it may only be slow.
type jumpHostLink struct {
	transport    *Transport
	sharingKey   string        // Hop.Login
	previousLink *jumpHostLink // the link to the previous jump host; nil for the first

	// The connection that logs in sets these fields before it closes loginDone.
	loginDone      chan struct{}
	client         *ssh.Client // nil if the login has failed
	hostKey        []byte
	loginErr       error // the error that waiting connections share, if any
	failedHopIndex int   // the index of the jump host that loginErr is about
	hostKeyRefused atomic.Bool

	sshEnded          chan struct{}          // closed when the SSH connection has ended
	endErr            error                  // valid after sshEnded is closed
	proxyCommandExit  atomic.Pointer[string] // how the ProxyCommand under the link has ended
	lastReceivedNanos atomic.Int64           // when data last arrived, in Unix nanoseconds: the wall clock also runs during a suspend

	closeOnce sync.Once
	closed    chan struct{}

	// Transport.mu guards these fields.
	refCount  int
	idleTimer *time.Timer
}

// acquireLink returns the link for a Hop.Login, and counts the caller as a user. If the link is new, the caller must log
// in, and then call markReady or markLoginFailed.
func (t *Transport) acquireLink(login string, parent *jumpHostLink) (l *jumpHostLink, isNew bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.closed {
		return nil, false, net.ErrClosed
	}

	l = t.sharedByLogin[login]
	if l != nil && l.previousLink == parent {
		l.refCount++
		return l, false, nil
	}

	if t.openLinks == nil {
		t.openLinks, t.sharedByLogin = map[*jumpHostLink]bool{}, map[string]*jumpHostLink{}
	}

	l = &jumpHostLink{transport: t, sharingKey: login, previousLink: parent, refCount: 1,
		loginDone: make(chan struct{}), sshEnded: make(chan struct{}), closed: make(chan struct{})}
	if parent != nil {
		parent.refCount++
	}
	if login != "" {
		t.sharedByLogin[login] = l
	}

	return l, true, nil
}

// markReady makes a new link available to the connections that wait for it.
func (l *jumpHostLink) markReady() error {
	go func() { // this goroutine ends with the connection, which jumpHostLink.close closes
		l.endErr = l.client.Wait()
		l.stopSharing()
		close(l.sshEnded)
	}()

	close(l.loginDone)
	t := l.transport

	t.mu.Lock()
	defer t.mu.Unlock()

	if t.closed {
		return net.ErrClosed
	}

	t.openLinks[l] = true
	return nil
}

// markLoginFailed wakes the connections that wait for a new link, and releases it.
func (l *jumpHostLink) markLoginFailed() {
	l.stopSharing()
	close(l.loginDone)
	l.release()
}

// awaitLogin waits for another connection's login. If the link is not usable and the error is nil, the caller can try again.
func (l *jumpHostLink) awaitLogin(ctx context.Context) (usable bool, err error) {
	select {
	case <-l.loginDone:
	case <-ctx.Done():
		return false, ctx.Err()
	}

	if l.client == nil {
		return false, l.loginErr
	}
	if l.checkAlive(ctx) {
		return true, nil
	}
	if ctx.Err() == nil {
		l.stopSharing()
	}

	return false, ctx.Err()
}

// checkAlive reports whether the jump host still answers. A NAT can forget an idle connection without telling either end.
func (l *jumpHostLink) checkAlive(ctx context.Context) bool {
	lastReceived := l.lastReceivedNanos.Load()
	if time.Since(time.Unix(0, lastReceived)).Abs() < freshWindow {
		return !l.hasSSHEnded()
	}

	answered := make(chan error, 1)
	go func() { // this goroutine ends with the answer or the connection
		_, _, err := l.client.SendRequest("keepalive@openssh.com", true, nil)
		answered <- err
	}()

	timer := time.NewTimer(cmp.Or(l.transport.keepaliveTimeout, keepaliveTimeout))
	defer timer.Stop()

	select {
	case err := <-answered:
		return err == nil
	case <-timer.C:
		return l.lastReceivedNanos.Load() != lastReceived // the answer can queue behind the data of other streams
	case <-ctx.Done():
		return false
	}
}

// stopSharing keeps further connections from using the link.
func (l *jumpHostLink) stopSharing() {
	t := l.transport
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sharedByLogin[l.sharingKey] == l {
		delete(t.sharedByLogin, l.sharingKey)
	}
}

// release removes one user. Without users, a shared link is closed after idleTimeout, and any other at once.
func (l *jumpHostLink) release() {
	t := l.transport
	t.mu.Lock()
	l.refCount--
	unused := l.refCount == 0
	lingers := unused && t.sharedByLogin[l.sharingKey] == l && !t.closed
	if lingers {
		if l.idleTimer != nil {
			l.idleTimer.Stop()
		}
		l.idleTimer = time.AfterFunc(cmp.Or(t.idleTimeout, idleTimeout), l.closeIfUnused)
	}
	t.mu.Unlock()

	if unused && !lingers {
		l.close()
	}
}

func (l *jumpHostLink) closeIfUnused() {
	t := l.transport
	t.mu.Lock()
	unused := l.refCount == 0
	if unused && t.sharedByLogin[l.sharingKey] == l {
		delete(t.sharedByLogin, l.sharingKey)
	}
	t.mu.Unlock()
	if unused {
		l.close()
	}
}

// close closes the connection and ends its ProxyCommand. The login must have ended.
func (l *jumpHostLink) close() {
	l.closeOnce.Do(func() {
		l.transport.mu.Lock()
		delete(l.transport.openLinks, l)
		l.transport.mu.Unlock()
		close(l.closed)
		// Release the parent first, for the reason that targetStream.Close gives.
		if l.previousLink != nil {
			l.previousLink.release()
		}
		if l.client != nil {
			l.client.Close()
		}
	})
}

func (l *jumpHostLink) hasSSHEnded() bool { return isClosed(l.sshEnded) }

func (l *jumpHostLink) isClosed() bool { return isClosed(l.closed) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// lossReason says why the connection has ended.
func (l *jumpHostLink) lossReason() string {
	if how := l.proxyCommandExit.Load(); how != nil {
		return *how
	}
	if l.endErr != nil {
		return "the connection was lost: " + l.endErr.Error()
	}
	return "the connection was lost"
}

// activityConn records in its link when data arrives.
type activityConn struct {
	net.Conn
	link *jumpHostLink
}

func (c activityConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.link.lastReceivedNanos.Store(time.Now().UnixNano())
	}
	return n, err
}

// proxyCommandHost is the TransportHost of the ProxyCommand under a link. It reports to the connection that started the
// program, and keeps the report of the program's end for the link's other users.
type proxyCommandHost struct {
	sdk.TransportHost
	link *jumpHostLink
}

func (h proxyCommandHost) Lost(ctx context.Context, hop, reason string) {
	h.link.proxyCommandExit.Store(&reason)
	h.TransportHost.Lost(ctx, hop, reason)
}
