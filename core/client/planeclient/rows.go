package planeclient

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// maxRowBytes is the maximum JSON size of a list row, in bytes.
	maxRowBytes = 1 << 20
	// maxPageBytes limits the memory for one page of a list, in bytes.
	maxPageBytes = 64 << 20
	// maxListBytes limits the memory, in bytes, for a list that is returned as a whole. A list that is read
	// row by row has no such limit.
	maxListBytes = 512 << 20
)

// fetchRows fetches a JSON object and streams the array named `field`. It calls each() for every element as it
// arrives, passing the approximate length of the element's JSON in bytes. All other fields are decoded into
// `head`. The fields that hasRequiredFields() requires must precede the array. If the response is cut off, it returns
// an error, but each() may already have been called.
func (c *Client) fetchRows[T any](ctx context.Context, path, field string, head any, each func(row T, size int) error) error {
	resp, err := c.sendWithRelogin(ctx, "GET", path, nil)
	if err != nil {
		return err
	}
	return c.readRows(ctx, resp, field, head, each)
}

// readRows is like fetchRows, but reads from an existing response. It closes the body.
func (c *Client) readRows[T any](ctx context.Context, resp *http.Response, field string, head any, each func(row T, size int) error) error {
	defer resp.Body.Close()
	in := &rowReader{body: resp.Body}
	in.Decoder = json.NewDecoder(in)
	var refused error // the error from each() or checkRequiredFields, which is returned unchanged

	element := func() error {
		var row T
		start := in.InputOffset()
		if err := in.Decode(&row); err != nil {
			return err
		}
		refused = each(row, int(in.InputOffset()-start))
		return refused
	}

	fields := 0
	err := in.eachElement('{', func() error {
		token, err := in.Token()
		name, _ := token.(string)
		if fields++; err != nil || fields > maxOtherFields+1 {
			return cmp.Or(err, errSyntax)
		}
		if !strings.EqualFold(name, field) { // ignore case, as encoding/json does
			return in.decodeField(name, head)
		}

		if refused = c.checkRequiredFields(head); refused != nil {
			return refused
		}
		return in.eachElement('[', element)
	})

	switch {
	case refused != nil:
		return refused
	case errors.Is(err, errLongRow):
		return tooLargeError("a row of the plane's list", maxRowBytes)
	case err != nil:
		return c.undecodableResponseError(ctx, resp, err)
	}

	drainBody(resp.Body)
	return c.checkRequiredFields(head)
}

var (
	errLongRow = errors.New("the row is too long")
	errSyntax  = errors.New("malformed JSON")
)

// rowReader decodes a stream in which no row or other field exceeds maxRowBytes.
type rowReader struct {
	*json.Decoder
	body             io.Reader
	position, rowEnd int64 // the bytes read from the body, and the limit for the current row
}

// Read supplies the decoder.
func (r *rowReader) Read(p []byte) (int, error) {
	if r.position >= r.rowEnd {
		return 0, errLongRow
	}
	n, err := r.body.Read(p[:min(int64(len(p)), r.rowEnd-r.position)])
	r.position += int64(n)
	if err == io.EOF { // the decoder reads only what it still needs, and would take an early end between rows for bad syntax
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// eachElement reads an array or an object. Each call to element() must read one element or field. null is an empty array.
func (r *rowReader) eachElement(open json.Delim, element func() error) error {
	more := func() bool {
		r.rowEnd = r.InputOffset() + maxRowBytes
		return r.More()
	}

	more()
	token, err := r.Token()
	isNullList := token == nil && open == '['
	if err != nil || isNullList {
		return err
	}
	if token != open {
		return errSyntax
	}

	for more() {
		if err := element(); err != nil {
			return err
		}
	}

	_, err = r.Token()
	return err
}

// decodeField decodes the value that follows a field's name into `head`.
func (r *rowReader) decodeField(name string, head any) error {
	var value json.RawMessage
	if err := r.Decode(&value); err != nil {
		return err
	}
	object, err := json.Marshal(map[string]json.RawMessage{name: value})
	return cmp.Or(err, json.Unmarshal(object, head))
}

// maxOtherFields limits how many fields a response can have in addition to its list.
const maxOtherFields = 32

// checkListMemory returns an error if a list needs more than maxListBytes bytes of memory. hint tells the person
// how to get a shorter list.
func checkListMemory(memory int, hint string) error {
	if memory <= maxListBytes {
		return nil
	}
	return fault.New(fault.Failure, wire.CodeTooLarge, "the plane's list needs more than %d bytes of memory", maxListBytes).WithHint("%s", hint)
}
