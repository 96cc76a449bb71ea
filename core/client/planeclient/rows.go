package planeclient

import (
	"bufio"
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
func fetchRows[T any](ctx context.Context, c *Client, path, field string, head any, each func(row T, size int) error) error {
	resp, err := c.sendWithRelogin(ctx, "GET", path, nil)
	if err != nil {
		return err
	}
	return readRows(ctx, c, resp, field, head, each)
}

// readRows is like fetchRows, but reads from an existing response. It closes the body.
func readRows[T any](ctx context.Context, c *Client, resp *http.Response, field string, head any, each func(row T, size int) error) error {
	defer resp.Body.Close()
	in := &jsonScanner{r: bufio.NewReader(resp.Body)}
	var refused error // the error from each() or checkRequiredFields, which is returned unchanged
	var row T

	element := func() error {
		if err := decodeNext(in, &row); err != nil {
			return err
		}
		refused = each(row, len(in.buf))
		return refused
	}

	fields := 0
	err := in.eachElement('{', '}', func() error {
		name, err := readFieldName(in)
		if fields++; err != nil || fields > maxOtherFields+1 {
			return cmp.Or(err, errSyntax)
		}
		if !strings.EqualFold(name, field) { // ignore case, as encoding/json does
			return decodeField(in, head)
		}

		if refused = c.checkRequiredFields(head); refused != nil {
			return refused
		}
		if first, _ := in.peek(); first == 'n' { // the plane can send null for an empty list
			return decodeNext(in, new(*bool))
		}

		return in.eachElement('[', ']', element)
	})

	switch {
	case refused != nil:
		return refused
	case errors.Is(err, errLongRow):
		return tooLargeError("a row of the plane's list", maxRowBytes)
	case errors.Is(err, io.EOF):
		return c.undecodableResponseError(ctx, resp, io.ErrUnexpectedEOF)
	case err != nil:
		return c.undecodableResponseError(ctx, resp, err)
	}

	drainBody(resp.Body)
	return c.checkRequiredFields(head)
}

func decodeNext[T any](in *jsonScanner, v *T) error {
	text, err := in.nextValue()
	if err != nil {
		return err
	}
	*v = *new(T) // the caller may still hold the maps and slices of the previous row
	return unmarshalRow(text, v)
}

// readFieldName reads a JSON object key and the colon after it.
func readFieldName(in *jsonScanner) (name string, err error) {
	if err := decodeNext(in, &name); err != nil {
		return "", err
	}
	return name, in.expect(':')
}

// decodeField decodes the current field's value into `head`. Call it right after readFieldName.
func decodeField(in *jsonScanner, head any) error {
	start := "{" + string(in.buf) + ":"
	text, err := in.nextValue()
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(start+string(text)+"}"), head)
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
