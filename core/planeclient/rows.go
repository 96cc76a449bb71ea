package planeclient

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/wire"
)

const (
	// maxRow limits the JSON of one row of a list, in bytes.
	maxRow = 1 << 20
	// maxPage limits the memory for one page of a list, in bytes.
	maxPage = 64 << 20
	// maxKept limits the memory, in bytes, for a list that is returned as a whole. A list that is read
	// row by row has no such limit.
	maxKept = 512 << 20
)

// rows sends a GET request for a JSON object with a long array. field is the name of the array.
// rows calls each() for every element as soon as it has arrived. size is the approximate length of
// its JSON in bytes. rows decodes all other fields into head. The fields that complete() requires
// must come before the array. If the response ends early, rows returns an error, but has already
// called each() for the elements before that.
func rows[T any](ctx context.Context, c *Client, path, field string, head any, each func(row T, size int) error) error {
	resp, err := c.open(ctx, "GET", path, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	r := &rowReader{r: resp.Body}
	dec := json.NewDecoder(r)
	fail := func(err error) error {
		if errors.Is(err, errLongRow) {
			return tooLarge("a row of the plane's list", maxRow)
		}
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return c.unreadable(ctx, resp, err)
	}
	if t, err := dec.Token(); err != nil {
		return fail(err)
	} else if t != json.Delim('{') {
		return c.notAPlane(resp)
	}
	for others := 0; dec.More(); others++ {
		name, err := dec.Token()
		if err != nil {
			return fail(err)
		}
		if !strings.EqualFold(name.(string), field) { // like encoding/json, ignore upper and lower case
			var v json.RawMessage
			if err := dec.Decode(&v); err != nil {
				return fail(err)
			}
			one, err := json.Marshal(map[string]json.RawMessage{name.(string): v})
			if err != nil || json.Unmarshal(one, head) != nil || others == maxOthers {
				return c.notAPlane(resp)
			}
			continue
		}
		if err := c.checkComplete(head); err != nil {
			return err
		}
		t, err := dec.Token()
		if err != nil {
			return fail(err)
		}
		if t == nil { // the plane can send null for an empty list
			continue
		}
		if t != json.Delim('[') {
			return c.notAPlane(resp)
		}
		for dec.More() {
			r.read = 0
			before := dec.InputOffset()
			var row T
			if err := dec.Decode(&row); err != nil {
				return fail(err)
			}
			if err := each(row, int(dec.InputOffset()-before)); err != nil {
				return err
			}
		}
		if _, err := dec.Token(); err != nil {
			return fail(err)
		}
		r.read = 0
	}
	if _, err := dec.Token(); err != nil {
		return fail(err)
	}
	readEnd(resp.Body)
	return c.checkComplete(head)
}

// maxOthers limits how many fields a response can have in addition to its list.
const maxOthers = 32

var errLongRow = errors.New("the row is too long")

// rowReader fails with errLongRow if one row is longer than maxRow bytes. It counts the bytes of
// the current row, and rows() resets this count before each row.
type rowReader struct {
	r    io.Reader
	read int
}

func (r *rowReader) Read(p []byte) (int, error) {
	if r.read >= maxRow {
		return 0, errLongRow
	}
	n, err := r.r.Read(p[:min(len(p), maxRow-r.read)])
	r.read += n
	return n, err
}

// kept returns an error if a list needs more than maxKept bytes of memory. hint tells the person
// how to get a shorter list.
func kept(memory int, hint string) error {
	if memory <= maxKept {
		return nil
	}
	return fault.New(fault.Failure, wire.CodeTooLarge, "the plane's list needs more than %d bytes of memory", maxKept).WithHint("%s", hint)
}
