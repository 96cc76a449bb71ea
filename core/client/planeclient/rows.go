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
	"fleet.example/fleet/core/text/quickjson"
)

const (
	// maxRow is the maximum JSON size of a list row, in bytes.
	maxRow = 1 << 20
	// maxPage limits the memory for one page of a list, in bytes.
	maxPage = 64 << 20
	// maxListBytes limits the memory, in bytes, for a list that is returned as a whole. A list that is read
	// row by row has no such limit.
	maxListBytes = 512 << 20
)

// decodeRows fetches a JSON object and streams the array named `field`. It calls each() for every element as it
// arrives, passing the approximate length of the element's JSON in bytes. All other fields are decoded into
// `head`. The fields that hasRequiredFields() requires must precede the array. If the response is cut off, rows returns
// an error, but each() may already have been called.
func decodeRows[T any](ctx context.Context, c *Client, path, field string, head any, each func(row T, size int) error) error {
	resp, err := c.open(ctx, "GET", path, nil)
	if err != nil {
		return err
	}
	return readRows(ctx, c, resp, field, head, each)
}

// readRows is like rows, but reads from an existing response. It closes the body.
func readRows[T any](ctx context.Context, c *Client, resp *http.Response, field string, head any, each func(row T, size int) error) error {
	defer resp.Body.Close()
	in := &jsonScanner{r: bufio.NewReader(resp.Body)}
	var refused error // the error from each() or checkComplete, which is returned unchanged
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
		name, err := fieldName(in)
		if fields++; err != nil || fields > maxOtherFields+1 {
			return cmp.Or(err, errSyntax)
		}
		if !strings.EqualFold(name, field) { // ignore case, as encoding/json does
			return decodeField(in, head)
		}

		if refused = c.checkComplete(head); refused != nil {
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
		return tooLargeError("a row of the plane's list", maxRow)
	case errors.Is(err, io.EOF):
		return c.unreadableError(ctx, resp, io.ErrUnexpectedEOF)
	case err != nil:
		return c.unreadableError(ctx, resp, err)
	}

	drainBody(resp.Body)
	return c.checkComplete(head)
}

func decodeNext[T any](in *jsonScanner, v *T) error {
	text, err := in.next()
	if err != nil {
		return err
	}
	return quickjson.Decode(text, v)
}

// fieldName reads a JSON object key and the colon after it.
func fieldName(in *jsonScanner) (name string, err error) {
	if err := decodeNext(in, &name); err != nil {
		return "", err
	}
	return name, in.expect(':')
}

// decodeField decodes the current field's value into `head`. Call it right after fieldName.
func decodeField(in *jsonScanner, head any) error {
	start := "{" + string(in.buf) + ":"
	text, err := in.next()
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(start+string(text)+"}"), head)
}

// maxOtherFields limits how many fields a response can have in addition to its list.
const maxOtherFields = 32

// checkMemory returns an error if a list needs more than maxListBytes bytes of memory. hint tells the person
// how to get a shorter list.
func checkMemory(memory int, hint string) error {
	if memory <= maxListBytes {
		return nil
	}
	return fault.New(fault.Failure, wire.CodeTooLarge, "the plane's list needs more than %d bytes of memory", maxListBytes).WithHint("%s", hint)
}
