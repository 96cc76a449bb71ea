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

// TextUploadInProgress is the text with which the built-in depot refuses an object whose upload makes progress.
const TextUploadInProgress = "the object is still being uploaded"

// ErrUploadInProgress is the kind of ErrObjectNotFound for an object whose upload makes progress.
var ErrUploadInProgress = fmt.Errorf("%w yet", ErrObjectNotFound)

// partialDownload is the beginning of an object that is being downloaded.
type partialDownload struct {
	requestHeader http.Header // of each request; can be nil
	data          bytes.Buffer
	peakLength    int // the greatest length that data has had
	// mirrorFile has a copy of data, and onProgress is called when data has become longer. Both can be nil.
	mirrorFile *os.File
	onProgress func()
}

// Download returns the bytes behind a URL (see Reservation.ObjectURL), which are not verified yet, or ErrObjectNotFound. Once bytes
// have arrived, it continues after a lost connection.
func (c *Client) Download(ctx context.Context, objectURL string) ([]byte, error) {
	return c.downloadWithHeader(ctx, objectURL, nil)
}

func (c *Client) downloadWithHeader(ctx context.Context, objectURL string, header http.Header) ([]byte, error) {
	a := partialDownload{requestHeader: header}
	attempt := func() error { return c.resumeDownload(ctx, objectURL, &a) }
	err := attempt()
	if MadeProgress(err) {
		err = retryUntilStalled(ctx, userStallTimeout, attempt)
	}
	if err != nil {
		return nil, err
	}
	return a.data.Bytes(), nil
}

// resumeDownload makes one attempt to get the rest of an object.
func (c *Client) resumeDownload(ctx context.Context, objectURL string, a *partialDownload) error {
	r := request{method: http.MethodGet, path: objectURL, header: http.Header{}}
	maps.Copy(r.header, a.requestHeader)
	if a.data.Len() > 0 {
		r.header.Set("Range", fmt.Sprintf("bytes=%d-", a.data.Len()))
	}

	before := a.peakLength
	var local error
	err := c.doStreaming(ctx, r, func(response *http.Response) (lost error) {
		lost, local = a.readResponse(response)
		return lost
	})

	refusal, refused := errors.AsType[*Refusal](err)
	switch {
	case local != nil:
		return local
	case refused && refusal.Status == http.StatusRequestedRangeNotSatisfiable && a.data.Len() > 0:
		return nil // nothing follows
	case isNotFound(err) && refusal.Text == TextUploadInProgress:
		return ErrUploadInProgress
	case isNotFound(err):
		return ErrObjectNotFound
	case err != nil && a.peakLength > before:
		return partialProgressError{err}
	}

	return err
}

// readResponse adds the body of an answer. connErr is an error of the connection, and diskErr is one of the disk.
func (a *partialDownload) readResponse(response *http.Response) (connErr, diskErr error) {
	continues := strings.HasPrefix(response.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", a.data.Len()))
	if !continues { // the server ignores ranges
		if err := a.reset(); err != nil {
			return nil, err
		}
	}

	remaining := int64(MaxObjectBytes - a.data.Len())
	a.data.Grow(int(min(max(response.ContentLength, 0), remaining)))
	body := io.LimitReader(response.Body, remaining)

	buffer := make([]byte, 16<<10)
	for {
		n, connErr := body.Read(buffer)
		if err := a.appendBytes(buffer[:n]); err != nil || connErr == io.EOF {
			return nil, err
		}
		if connErr != nil {
			return connErr, nil
		}
	}
}

func (a *partialDownload) appendBytes(p []byte) error {
	if a.mirrorFile != nil {
		if _, err := a.mirrorFile.WriteAt(p, int64(a.data.Len())); err != nil {
			return err
		}
	}

	a.data.Write(p)
	if a.data.Len() > a.peakLength {
		a.peakLength = a.data.Len()
		if a.onProgress != nil {
			a.onProgress()
		}
	}

	return nil
}

func (a *partialDownload) reset() error {
	a.data.Reset()
	if a.mirrorFile == nil {
		return nil
	}
	return a.mirrorFile.Truncate(0)
}
