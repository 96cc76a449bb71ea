package server

import (
	"log/slog"
	"net"
	"strings"
	"sync"

	"fleet.example/fleet/core/system/handover"
	"fleet.example/fleet/core/system/socket"
)

// formerListenVariable lists, separated by commas, the addresses that the depot had before planed setup moved it. Queued orders
// and invitations still refer to them.
const formerListenVariable = "DEPOTD_FORMER_LISTEN"

// listen returns one listener for the depot's address, its former addresses and the plane's port, so that they share a
// connection limit. Only the first is required.
func listen(address string, getenv func(string) string, log *slog.Logger) (net.Listener, error) {
	own, err := socket.ListenTCP(address)
	if err != nil {
		return nil, err
	}

	all := []net.Listener{own}
	for former := range strings.FieldsFuncSeq(getenv(formerListenVariable), func(r rune) bool { return r == ',' }) {
		if l, err := socket.ListenTCP(former); err != nil {
			log.Warn("cannot listen on a former address", "error", err)
		} else {
			all = append(all, l)
		}
	}

	if getenv("RUNTIME_DIRECTORY") == handover.Dir { // a second depot on this host must not take the service's socket
		if l, err := handover.Listen(handover.Socket, own.Addr().(*net.TCPAddr).IP); err != nil {
			log.Warn("cannot receive connections from the plane's port", "error", err)
		} else {
			all = append(all, l)
		}
	}

	return merge(all), nil
}

// merged accepts connections from several listeners. Its address is that of the first.
type merged struct {
	all       []net.Listener
	conns     chan net.Conn
	closed    chan struct{}
	closing   sync.Once
	accepting sync.WaitGroup
}

func merge(all []net.Listener) *merged {
	m := &merged{all: all, conns: make(chan net.Conn), closed: make(chan struct{})}
	for _, l := range all {
		m.accepting.Go(func() { m.acceptFrom(l) })
	}
	return m
}

func (m *merged) acceptFrom(l net.Listener) {
	for {
		conn, open := socket.Accept(l)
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

func (m *merged) Addr() net.Addr { return m.all[0].Addr() }

func (m *merged) Accept() (net.Conn, error) {
	select {
	case conn := <-m.conns:
		return conn, nil
	case <-m.closed:
		return nil, net.ErrClosed
	}
}

func (m *merged) Close() error {
	m.closing.Do(func() { close(m.closed) })
	for _, l := range m.all {
		l.Close()
	}
	m.accepting.Wait()
	return nil
}
