package socket

import (
	"net"
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/foreign"
	"fleet.example/fleet/contrib/test/port"
)

func TestIsTrustedPeerRejectsAnotherAccount(t *testing.T) { // R31
	address := &net.UnixAddr{Net: "unix", Name: filepath.Join(port.SocketDir(t), "s")}
	foreign.Listen(t, address.Name)
	c, err := net.DialUnix("unix", nil, address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if PeerIsSelfOrRoot(c) {
		t.Error("accepted")
	}
}
