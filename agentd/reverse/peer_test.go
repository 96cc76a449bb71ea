package reverse

import (
	"net"
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/foreign"
	"fleet.example/fleet/contrib/test/port"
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

func TestOnlyOwnAccountIsForwarded(t *testing.T) { // R33
	for _, account := range []string{"own", "other"} {
		t.Run(account, func(t *testing.T) {
			client, _ := connectedTo(t, "own")
			conn, _ := connectedTo(t, account)
			l := &Listener{pendingConns: make(chan net.Conn, 1)}
			if got := l.offerToClient(t.Context(), client, conn); got != (account == "own") {
				t.Errorf("got %t", got)
			}
		})
	}
}
