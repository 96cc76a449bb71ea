package server

import (
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"

	"fleet.example/fleet/core/system/handover"
	"fleet.example/fleet/core/system/socket"
)

// formerListenVariable lists, separated by commas, the addresses that the depot had before planed setup moved it. Queued orders
// and invitations still refer to them.
const formerListenVariable = "DEPOTD_FORMER_LISTEN"

// listenOnAllAddresses returns one listener for the depot's address, its former addresses and the plane's port, so that
// they share a connection limit. Only the first is required.
func listenOnAllAddresses(address string, getenv func(string) string, log *slog.Logger) (net.Listener, error) {
	own, err := socket.ListenTCPClampMSS(address)
	if err != nil {
		return nil, err
	}

	all := []net.Listener{own}
	for former := range strings.FieldsFuncSeq(getenv(formerListenVariable), func(r rune) bool { return r == ',' }) {
		if l, err := socket.ListenTCPClampMSS(former); err != nil {
			log.Warn("cannot listen on a former address", "error", err)
		} else {
			all = append(all, l)
		}
	}

	if isHostService(getenv) {
		if l, err := handover.Listen(handover.DepotSocketPath, own.Addr().(*net.TCPAddr).IP); err != nil {
			log.Warn("cannot receive connections from the plane's port", "error", err)
		} else {
			all = append(all, l)
		}
	}

	return newMultiListener(all), nil
}

// isHostService keeps a second depot on this host from taking the service's sockets.
func isHostService(getenv func(string) string) bool {
	return getenv("RUNTIME_DIRECTORY") == handover.DepotRuntimeDir
}

// listenForPlane opens the socket through which the plane watches the depot, or returns nil. Any local account may connect,
// because /healthz is public.
func listenForPlane(getenv func(string) string, log *slog.Logger) net.Listener {
	if !isHostService(getenv) {
		return nil
	}

	l, err := socket.ListenPrivate(handover.DepotHealthSocketPath)
	if err != nil {
		log.Warn("cannot report the depot's health to the plane", "error", err)
		return nil
	}

	if err := os.Chmod(handover.DepotHealthSocketPath, 0o666); err != nil {
		log.Warn("cannot let the plane read the depot's health", "error", err)
	}
	return l
}

// multiListener accepts connections from several listeners. Its address is that of the first.
type multiListener struct {
	listeners   []net.Listener
	conns       chan net.Conn
	closed      chan struct{}
	closeOnce   sync.Once
	acceptLoops sync.WaitGroup
}

func newMultiListener(all []net.Listener) *multiListener {
	m := &multiListener{listeners: all, conns: make(chan net.Conn), closed: make(chan struct{})}
	for _, l := range all {
		m.acceptLoops.Go(func() { m.acceptFrom(l) })
	}
	return m
}

func (m *multiListener) acceptFrom(l net.Listener) {
	for {
		conn, open := socket.AcceptWithRetry(l)
		if !open {
			return
		}
		select {
		case m.conns <- conn:
		case <-m.closed:
			conn.Close()
		}
	}
}

func (m *multiListener) Addr() net.Addr { return m.listeners[0].Addr() }

func (m *multiListener) Accept() (net.Conn, error) {
	select {
	case conn := <-m.conns:
		return conn, nil
	case <-m.closed:
		return nil, net.ErrClosed
	}
}

func (m *multiListener) Close() error {
	m.closeOnce.Do(func() { close(m.closed) })
	for _, l := range m.listeners {
		l.Close()
	}
	m.acceptLoops.Wait()
	return nil
}
