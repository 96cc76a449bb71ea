package installenv

import (
	"net"
	"testing"

	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/plugins/sdk"
)

func TestDirectConnectionStartsNoPlugin(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	e := &Env{runningPlugins: &plugin.Pool{Catalog: &plugin.Catalog{}}} // there are no plugins
	tr, err := e.startTransport(t.Context(), "direct", sdk.NoTransportHost{})
	if err != nil {
		t.Fatal(err)
	}

	at := l.Addr().(*net.TCPAddr)
	conn, detached, err := tr.Dial(t.Context(), sdk.Target{Hop: sdk.Hop{Host: at.IP.String(), Port: at.Port}})
	if err != nil || !detached {
		t.Fatalf("Dial: got error %v, detached %v; want detached = true and no error", err, detached)
	}

	conn.Close()
	if _, err := e.startTransport(t.Context(), "proxyjump", sdk.NoTransportHost{}); err == nil {
		t.Error("the transport proxyjump started without its plugin")
	}
}
