package loopback

import (
	"net"
	"testing"
)

type pipe struct{ net.Conn }

func (pipe) CloseWrite() error { return nil }

func TestOldestStrangerIsClosedAtLimit(t *testing.T) {
	var s Strangers
	var ends []net.Conn
	for range maxStrangers + 1 {
		client, server := net.Pipe()
		defer client.Close()
		defer s.Guard(pipe{server}).Close()
		ends = append(ends, client)
	}

	if n := s.conns.Len(); n != maxStrangers {
		t.Errorf("%d connections without a token are open, want %d", n, maxStrangers)
	}
	if _, err := ends[0].Read(make([]byte, 1)); err == nil {
		t.Error("the oldest connection is still open")
	}
}
