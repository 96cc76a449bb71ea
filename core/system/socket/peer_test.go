package socket

import (
	"net"
	"os"
	"path/filepath"
	"testing"
)

func TestIsTrustedPeerAcceptsThisAccount(t *testing.T) {
	dir, err := os.MkdirTemp("", "pe")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(dir, "s"), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	client, err := net.Dial("unix", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	c, err := l.AcceptUnix()
	if err != nil {
		t.Fatal(err)
	}

	if uid, err := peerUID(c); err != nil || uid != os.Getuid() || !PeerIsSelfOrRoot(c) {
		t.Errorf("peerUID(c): got uid %v, error %v; want this account's UID", uid, err)
	}

	c.Close()
	if PeerIsSelfOrRoot(c) {
		t.Error("a closed connection was accepted")
	}
}
