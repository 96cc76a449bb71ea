package depot

import (
	"bytes"
	"context"
	"mime/multipart"
	"net/http"

	"fleet.example/fleet/core/protocol/wire"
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
	if w.grant.Form != nil {
		return w.post(ctx, o, data)
	}
	header := http.Header{"Authorization": {"Bearer " + w.grant.Token}}
	_, err := w.client.do(ctx, request{method: http.MethodPut, path: PathObjects + o.Name(), header: header, body: [][]byte{data}, limit: maxText})
	return err
}

// post sends an object as a form. S3 ignores the fields after the file.
func (w *Writer) post(ctx context.Context, o Object, data []byte) error {
	form := w.grant.Form
	var text bytes.Buffer // a write to it cannot fail
	parts := multipart.NewWriter(&text)
	parts.WriteField("key", form.Prefix+o.Name())
	for name, value := range form.Fields {
		parts.WriteField(name, value)
	}
	parts.CreateFormFile("file", "object")
	head := text.Len()
	parts.Close()
	body := [][]byte{text.Bytes()[:head], data, text.Bytes()[head:]}
	header := http.Header{"Content-Type": {parts.FormDataContentType()}}
	_, err := w.client.do(ctx, request{method: http.MethodPost, path: form.Path, header: header, body: body, limit: maxText})
	return err
}

// Close closes the idle connections.
func (w *Writer) Close() { w.client.Close() }
