package depot

import (
	"context"
	"net/http"

	"fleet.example/fleet/core/wire"
)

// Writer writes to one slot. The caller must close it.
type Writer struct {
	client *Client
	grant  *wire.DepotGrant
}

// NewWriter returns the writer for a grant.
func NewWriter(grant *wire.DepotGrant, route Route) *Writer {
	return &Writer{NewClient(grant.URL, grant.Pin, route), grant}
}

// Put stores an object. It is safe to repeat.
func (w *Writer) Put(ctx context.Context, o Object, data []byte) error {
	header := http.Header{"Authorization": {"Bearer " + w.grant.Token}}
	_, err := w.client.do(ctx, request{method: http.MethodPut, path: PathObjects + o.Name(), header: header, body: [][]byte{data}, limit: maxText})
	return err
}

// Close closes the idle connections.
func (w *Writer) Close() { w.client.Close() }
