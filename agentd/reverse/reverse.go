// Package reverse implements reverse forwarding: it listens on the machine's ports and sockets, and hands the
// incoming connections to a client.
//
// It guarantees:
//   - A listener is on a loopback address, or it is a UNIX socket that only the account and root can use.
//   - A listener exists only while its client is connected and sends heartbeats. A client that reconnects
//     replaces its own listener, because its old connection may have died unnoticed.
//   - An existing socket file is replaced only if nothing listens on it, for example after agentd was killed.
//
// The package knows nothing about HTTP or about where the client forwards the connections.
package reverse

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/socket"
)

const (
	maxListeners = 64
	// maxPendingConns limits how many accepted connections can wait for the client on one socket. The kernel queues
	// the rest.
	maxPendingConns = 64
	// takeTimeout is how long an incoming connection waits for the client to accept it. Set.TakeConn waits equally
	// long for a connection to arrive.
	takeTimeout = 30 * time.Second
	// maxSocketPath is the longest path of a UNIX socket that all systems accept, in bytes.
	maxSocketPath = 103
)

// Set holds the listeners by their IDs. The zero value is ready to use.
type Set struct {
	mu   sync.Mutex
	byID map[string]*Listener
}

// Listener is one port or socket.
type Listener struct {
	sockets      []net.Listener // two with Endpoint.BothLoopbacks, if both are available
	pendingConns chan net.Conn
}

// Endpoint says where to listen.
type Endpoint struct {
	// Address is either a loopback host:port or the absolute path of a UNIX socket.
	Address string
	// BothLoopbacks also uses the port on the loopback address of the other IP version, if that is available.
	BothLoopbacks bool
}

// Open starts a listener. The caller must call leave() when the client disconnects. All errors are of type *wire.Refusal.
func (s *Set) Open(id string, at Endpoint) (_ *Listener, leave func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if old := s.byID[id]; old != nil {
		old.close()
	} else if len(s.byID) >= maxListeners {
		return nil, nil, wire.NewRefusal(wire.CodeBusy, "too many reverse forwards (limit %d)", maxListeners)
	}

	l := &Listener{pendingConns: make(chan net.Conn)}
	if l.sockets, err = at.listen(); err != nil {
		return nil, nil, listenRefusal(at.Address, err)
	}
	if s.byID == nil {
		s.byID = map[string]*Listener{}
	}

	s.byID[id] = l
	return l, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		l.close()
		if s.byID[id] == l {
			delete(s.byID, id)
		}
	}, nil
}

func (l *Listener) close() {
	for _, s := range l.sockets {
		s.Close()
	}
}

func (e Endpoint) listen() ([]net.Listener, error) {
	first, err := listen(e.Address)
	if err != nil {
		return nil, err
	}
	at, isTCP := first.Addr().(*net.TCPAddr)
	if !isTCP || !e.BothLoopbacks {
		return []net.Listener{first}, nil
	}

	other := &net.TCPAddr{IP: net.IPv6loopback, Port: at.Port}
	if at.IP.To4() == nil {
		other.IP = net.IPv4(127, 0, 0, 1)
	}
	second, err := net.ListenTCP("tcp", other)
	if err != nil { // many machines have no IPv6
		return []net.Listener{first}, nil
	}
	return []net.Listener{first, second}, nil
}

func listen(address string) (net.Listener, error) {
	if !filepath.IsAbs(address) {
		at, err := agentpath.ParseLoopback(address)
		if err != nil {
			return nil, err
		}
		return net.Listen("tcp", at.String())
	}

	if len(address) > maxSocketPath {
		return nil, syscall.ENAMETOOLONG
	}

	// Other accounts could replace the socket in a world-writable directory that lacks the sticky bit.
	if dir, err := os.Stat(filepath.Dir(address)); err == nil && dir.Mode()&0o002 != 0 && dir.Mode()&fs.ModeSticky == 0 {
		return nil, errors.New("the socket's directory is world-writable and lacks the sticky bit")
	}

	if st, err := os.Lstat(address); err == nil {
		if st.Mode().Type() != fs.ModeSocket {
			return nil, syscall.EEXIST
		}
		conn, err := net.DialTimeout("unix", address, time.Second)
		if err == nil {
			conn.Close()
		}
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return nil, syscall.EADDRINUSE
		}
	}

	return socket.ListenPrivate(address) // other accounts may have access to the directory, so Serve also checks each peer's UID
}

func listenRefusal(address string, err error) error {
	code := wire.CodeBadRequest
	if cause, ok := errors.AsType[syscall.Errno](err); ok {
		code, err = wire.CodeConflict, cause
		if errors.Is(cause, fs.ErrPermission) {
			code = wire.CodeForbidden
		}
	}
	return wire.NewRefusal(code, "cannot listen on %.200s on the machine: %v", address, err)
}

// Address returns the listener's socket path, or its host and actual port.
func (l *Listener) Address() string { return l.sockets[0].Addr().String() }

// Serve notifies the client of incoming connections, using the wire.UpgradeReverse protocol. It returns when
// the context ends, the client disconnects or the listener is replaced.
func (l *Listener) Serve(ctx context.Context, client net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	wg.Go(func() {
		<-ctx.Done()
		l.close()
		client.Close()
	})

	wg.Go(func() {
		defer cancel()
		for beat := make([]byte, 64); ; {
			client.SetReadDeadline(time.Now().Add(4 * wire.ReverseHeartbeat))
			if _, err := client.Read(beat); err != nil {
				return
			}
		}
	})

	for _, s := range l.sockets {
		wg.Go(func() {
			defer cancel()
			l.acceptAndOffer(ctx, client, s, &wg)
		})
	}
	<-ctx.Done()
}

// acceptAndOffer returns when the socket is closed.
func (l *Listener) acceptAndOffer(ctx context.Context, client net.Conn, from net.Listener, wg *sync.WaitGroup) {
	for slots := make(chan struct{}, maxPendingConns); ; {
		slots <- struct{}{}
		conn, ok := socket.AcceptWithRetry(from)
		if !ok {
			return
		}
		wg.Go(func() {
			if !l.offerToClient(ctx, client, conn) {
				conn.Close()
			}
			<-slots
		})
	}
}

// offerToClient tells the client about an incoming connection, and reports whether the client took it.
func (l *Listener) offerToClient(ctx context.Context, client, conn net.Conn) bool {
	if unix, ok := conn.(*net.UnixConn); ok && !socket.PeerIsSelfOrRoot(unix) {
		return false
	}

	client.SetWriteDeadline(time.Now().Add(takeTimeout))
	if _, err := client.Write([]byte{0}); err != nil {
		return false
	}

	select {
	case l.pendingConns <- conn:
		return true
	case <-ctx.Done():
	case <-time.After(takeTimeout):
	}

	return false
}

// TakeConn returns the next pending connection from the listener with this ID. The caller must close it.
func (s *Set) TakeConn(ctx context.Context, id string) (net.Conn, error) {
	s.mu.Lock()
	l := s.byID[id]
	s.mu.Unlock()

	if l != nil {
		select {
		case conn := <-l.pendingConns:
			return conn, nil
		case <-ctx.Done():
		case <-time.After(takeTimeout):
		}
	}

	return nil, wire.NewRefusal(wire.CodeNotFound, "the incoming connection for the reverse forward is no longer pending on the machine")
}
