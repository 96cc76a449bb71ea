package server

import (
	"io"
	"net"
	"sync"
	"time"

	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/socket"
)

// A network can drop a connection without telling either end, for example after a sleep or when a NAT mapping
// expires. Keepalives need up to 45 seconds to notice this. That is too long to wait. So when a command starts
// or sends input and the host does not respond promptly, the server dials a second connection.
//
// The old connection is replaced only if it stays silent until the new one has logged in. A connection is
// therefore never dropped merely because the command or the network is slow. If the dial fails, the old
// connection is kept. A further connection for lanes gets only the keepalive.

const (
	// pingAfter is how long a connection can be silent before the server sends a keepalive. The answer
	// distinguishes a slow agent from a lost connection.
	pingAfter = 200 * time.Millisecond
	// standbyAfter is how long the server waits for the keepalive reply before dialing a second connection. On
	// a slow network, the wait is extended to three round trips.
	standbyAfter = 800 * time.Millisecond
)

// watchForSilence watches conn in the background, and dials a replacement if no data arrives soon. It sends a keepalive
// after pingDelay. The caller holds w.mu.
func (s *Server) watchForSilence(w *sharedConn, conn *ssh.Conn, req *requester, pingDelay time.Duration) {
	arrival := conn.NotifyOnNextData()
	if w.watchedNextData == arrival {
		return // an earlier command is already watching this connection
	}

	w.watchedNextData = arrival
	silentFor := func(d time.Duration) bool {
		select {
		case <-arrival:
		case <-conn.Done():
		case <-time.After(d):
			return true
		}
		return false
	}

	s.wg.Go(func() {
		if !silentFor(pingDelay) {
			return
		}
		s.wg.Go(conn.Ping)
		if silentFor(max(standbyAfter, 3*conn.LoginRTT())) {
			s.dialStandby(w, conn, req, arrival)
		}
	})
}

// dialStandby dials a second connection while the silent one stays open. It cancels the dial if the
// silent connection receives data, or if that connection ends and no client waits for a new one.
func (s *Server) dialStandby(w *sharedConn, silent *ssh.Conn, req *requester, arrival <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.liveConn() == silent && w.dialing == nil && !w.isForLanes() {
		t := s.startDial(w, req)
		t.waiters++
		w.mu.Unlock()
		select {
		case <-t.done:
		case <-arrival:
		case <-silent.Done():
		}
		w.mu.Lock()
		w.stopWaiting(t)
	}

	if w.watchedNextData == arrival {
		w.watchedNextData = nil // if the dial has failed, the next command tries again
	}
}

// silenceWatchedStream is a stream to an agent. It calls watchForSilence if the connection stays silent after a write.
// It uses a timer, because starting a goroutine for each write would delay the echo of keystrokes.
type silenceWatchedStream struct {
	net.Conn
	agent      *agentdState
	client     *requester
	countBytes func(bytes int) // see trafficTracker.addStream

	mu sync.Mutex
	// hasWritten is set by the first write. That write needs no timer, because Server.ensureConnected already watches for a reply.
	hasWritten  bool
	dataArrived <-chan struct{} // closed when data arrives after the last write; nil if no check is due
}

func (s *silenceWatchedStream) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	s.countBytes(n)
	return n, err
}

func (s *silenceWatchedStream) Write(p []byte) (int, error) {
	s.countBytes(len(p))
	arrival := s.agent.conn.NotifyOnNextData()
	n, err := s.Conn.Write(p)

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.hasWritten {
		if s.dataArrived == nil {
			time.AfterFunc(standbyAfter, s.checkSilence)
		}
		s.dataArrived = arrival
	}

	s.hasWritten = true
	return n, err
}

func (s *silenceWatchedStream) checkSilence() {
	s.mu.Lock()
	arrival := s.dataArrived
	s.dataArrived = nil
	s.mu.Unlock()

	select {
	case <-arrival:
		return
	default:
	}

	w, conn := s.agent.sharedConn, s.agent.conn
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.liveConn() == conn && w.clientCount > 0 && !conn.UploadedRecently() {
		w.server.watchForSilence(w, conn, s.client, pingAfter)
	}
}

// WriteTo lets io.Copy read directly from the stream.
func (s *silenceWatchedStream) WriteTo(w io.Writer) (int64, error) {
	return socket.CopyAdaptive(countedWriter{w, s.countBytes}, s.Conn)
}

// CloseWrite shuts down the sending side of the stream.
func (s *silenceWatchedStream) CloseWrite() error { return socket.CloseWrite(s.Conn) }
