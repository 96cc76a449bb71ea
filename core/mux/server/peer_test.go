package server

import (
	"net"
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/foreign"
	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/mux"
)

// connectedTo returns both ends of a connection. The peer of the first is this account or another one.
func connectedTo(t *testing.T, account string) (near, far net.Conn) {
	path := filepath.Join(port.SocketDir(t), "s")
	var l net.Listener
	var err error
	if account == "other" {
		l = foreign.Listen(t, path)
	} else if l, err = net.Listen("unix", path); err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	if near, err = net.Dial("unix", path); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close() })

	if far, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { far.Close() })
	return near, far
}

// queuedConns is a listener that accepts the connections in the channel.
type queuedConns chan net.Conn

func (q queuedConns) Accept() (net.Conn, error) {
	if c, open := <-q; open {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (queuedConns) Close() error   { return nil }
func (queuedConns) Addr() net.Addr { return nil }

func TestOnlyOwnAccountIsServed(t *testing.T) { // R33
	for _, account := range []string{"own", "other"} {
		t.Run(account, func(t *testing.T) {
			conn, client := connectedTo(t, account)
			if err := mux.WriteMessage(client, mux.Hello{Op: mux.OpStatus}); err != nil {
				t.Fatal(err)
			}

			q, answered := make(queuedConns, 1), make(chan error, 1)
			q <- conn
			go func() {
				defer close(q)
				answered <- mux.ReadMessage(client, new(mux.Answer))
			}()

			New(Config{}).Serve(t.Context(), q)
			if err := <-answered; (err == nil) != (account == "own") {
				t.Errorf("got %v", err)
			}
		})
	}
}
