package dialer

import (
	"context"
	"errors"
	"net"
	"testing"
)

func TestContextChoosesNetwork(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	dial := FromContextOr(new(net.Dialer))
	conn, err := dial(t.Context(), "tcp", listener.Addr().String())
	if err != nil {
		t.Fatalf("without a choice: %v", err)
	}

	conn.Close()
	chosen := errors.New("the chosen network")
	ctx := With(t.Context(), func(context.Context, string, string) (net.Conn, error) { return nil, chosen })
	if _, err := dial(ctx, "tcp", listener.Addr().String()); !errors.Is(err, chosen) {
		t.Errorf("with a choice: %v", err)
	}
}
