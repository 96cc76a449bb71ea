package server

import (
	"errors"
	"log/slog"
	"net"
	"testing"
)

func TestOneListenerServesFormerAddresses(t *testing.T) {
	env := map[string]string{formerListenVariable: "no port,127.0.0.1:0"}
	l, err := listenOnAllAddresses("127.0.0.1:0", func(name string) string { return env[name] }, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}

	all := l.(*multiListener).listeners
	if len(all) != 2 {
		t.Fatalf("got %d listeners, want the depot's own and the usable former one", len(all))
	}

	for _, each := range all {
		client, err := net.Dial("tcp", each.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		conn, err := l.Accept()
		if err != nil || conn.LocalAddr().String() != each.Addr().String() {
			t.Fatalf("want a connection to %s, got %v, %v", each.Addr(), conn, err)
		}
		conn.Close()
	}

	l.Close()
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close: %v", err)
	}
}
