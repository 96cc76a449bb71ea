package depot

import (
	"cmp"
	"context"
	"io"
	"net/http"
)

// DoPresigned sends a presigned request without a body to a bucket. It returns the header and the first MaxObjectBytes bytes of the
// answer, or ErrObjectNotFound.
func (c *Client) DoPresigned(ctx context.Context, method, objectURL string) (header http.Header, body []byte, err error) {
	err = c.doStreaming(ctx, request{method: method, path: objectURL}, func(response *http.Response) (err error) {
		header = response.Header
		body, err = io.ReadAll(io.LimitReader(response.Body, MaxObjectBytes))
		return err
	})
	if isNotFound(err) {
		err = ErrObjectNotFound
	}
	return header, body, err
}

// PutPresigned sends an object to a presigned URL of a bucket, and returns the header of the answer. It repeats an attempt that
// fails, with the timeout that the files of a batch get.
func (c *Client) PutPresigned(ctx context.Context, objectURL string, header http.Header, data []byte) (answer http.Header, err error) {
	w := &SlotWriter{client: c, idleTimeout: uploadIdleTimeout}
	r := request{method: http.MethodPut, path: objectURL, header: header, bodyParts: [][]byte{data}}
	var final error
	err = retryUntilStalled(ctx, userStallTimeout, func() (err error) {
		answer, err = w.sendNonResumable(ctx, r)
		if refusal, refused := err.(*Refusal); refused && refusal.Status == http.StatusNotImplemented {
			final, err = err, nil
		}
		return err
	})
	return answer, cmp.Or(final, err)
}
