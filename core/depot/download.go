package depot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"strings"
)

// TextArriving is the text with which the built-in depot refuses an object whose upload makes progress.
const TextArriving = "the object is still being uploaded"

// ErrArriving is the kind of ErrMissing for an object whose upload makes progress.
var ErrArriving = fmt.Errorf("%w yet", ErrMissing)

// arrival is the beginning of an object that is being downloaded.
type arrival struct {
	header http.Header // of each request; can be nil
	data   bytes.Buffer
	most   int // the greatest length that data has had
	// file has a copy of data, and grown is called when data has become longer. Both can be nil.
	file  *os.File
	grown func()
}

// Follow returns the bytes behind a URL (see Reservation.ObjectURL), which are not verified yet, or ErrMissing. Once bytes
// have arrived, it continues after a lost connection.
func (c *Client) Follow(ctx context.Context, objectURL string) ([]byte, error) {
	return c.followWith(ctx, objectURL, nil)
}

func (c *Client) followWith(ctx context.Context, objectURL string, header http.Header) ([]byte, error) {
	a := arrival{header: header}
	attempt := func() error { return c.resume(ctx, objectURL, &a) }
	err := attempt()
	if Progressed(err) {
		err = persist(ctx, userStallTimeout, attempt)
	}
	if err != nil {
		return nil, err
	}
	return a.data.Bytes(), nil
}

// resume makes one attempt to get the rest of an object.
func (c *Client) resume(ctx context.Context, objectURL string, a *arrival) error {
	r := request{method: http.MethodGet, path: objectURL, header: http.Header{}}
	maps.Copy(r.header, a.header)
	if a.data.Len() > 0 {
		r.header.Set("Range", fmt.Sprintf("bytes=%d-", a.data.Len()))
	}

	before := a.most
	var local error
	err := c.exchange(ctx, r, func(response *http.Response) (lost error) {
		lost, local = a.receive(response)
		return lost
	})

	refusal, refused := errors.AsType[*Refusal](err)
	switch {
	case local != nil:
		return local
	case refused && refusal.Status == http.StatusRequestedRangeNotSatisfiable && a.data.Len() > 0:
		return nil // nothing follows
	case missing(err) && refusal.Text == TextArriving:
		return ErrArriving
	case missing(err):
		return ErrMissing
	case err != nil && a.most > before:
		return progressed{err}
	}

	return err
}

// receive adds the body of an answer. "lost" is an error of the connection, and "local" is one of the disk.
func (a *arrival) receive(response *http.Response) (lost, local error) {
	continues := strings.HasPrefix(response.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", a.data.Len()))
	if !continues { // the server ignores ranges
		if err := a.reset(); err != nil {
			return nil, err
		}
	}

	remaining := int64(MaxObject - a.data.Len())
	a.data.Grow(int(min(max(response.ContentLength, 0), remaining)))
	body := io.LimitReader(response.Body, remaining)

	buffer := make([]byte, 16<<10)
	for {
		n, lost := body.Read(buffer)
		if err := a.add(buffer[:n]); err != nil || lost == io.EOF {
			return nil, err
		}
		if lost != nil {
			return lost, nil
		}
	}
}

func (a *arrival) add(p []byte) error {
	if a.file != nil {
		if _, err := a.file.WriteAt(p, int64(a.data.Len())); err != nil {
			return err
		}
	}

	a.data.Write(p)
	if a.data.Len() > a.most {
		a.most = a.data.Len()
		if a.grown != nil {
			a.grown()
		}
	}

	return nil
}

func (a *arrival) reset() error {
	a.data.Reset()
	if a.file == nil {
		return nil
	}
	return a.file.Truncate(0)
}
