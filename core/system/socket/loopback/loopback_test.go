package loopback

import (
	"net"
	"testing"
)

type pipe struct{ net.Conn }

func (pipe) CloseWrite() error { return nil }

func TestOldestUnauthenticatedConnIsClosedAtLimit(t *testing.T) {
	var u UnauthenticatedConns
	var ends []net.Conn
	for range maxUnauthenticated + 1 {
		client, server := net.Pipe()
		defer client.Close()
		defer u.Track(pipe{server}).Close()
		ends = append(ends, client)
	}

	if n := u.conns.Len(); n != maxUnauthenticated {
		t.Errorf("%d connections without a token are open, want %d", n, maxUnauthenticated)
	}
	if _, err := ends[0].Read(make([]byte, 1)); err == nil {
		t.Error("the oldest connection is still open")
	}
}
