package depot

import (
	"context"

	"fleet.example/fleet/core/proxy"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/wire"
)

// Writer writes to the slot of one order. The caller must close it.
type Writer struct {
	client *Client
	token  secret.Text
}

// NewWriter returns the writer for an order's depot. See NewClient for the other arguments.
func NewWriter(d *wire.OrderDepot, via proxy.Setting, proxyRoots string) *Writer {
	return &Writer{NewClient(Place{URL: d.URL, Pin: d.Pin}, via, proxyRoots), secret.Of(d.Token)}
}

// Put stores an object. It is safe to repeat.
func (w *Writer) Put(ctx context.Context, o Object, data []byte) error {
	return w.client.Put(ctx, w.token, o, data)
}

// Close closes the idle connections.
func (w *Writer) Close() { w.client.Close() }
