package agentclient

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func fileURLPath(p string, query string) string {
	at := wire.PathFiles + url.PathEscape(p)
	if query != "" {
		at += "?" + query
	}
	return at
}

// Stat describes a file on the machine. If follow is true, it describes the target of a symbolic
// link.
func (c *Client) Stat(ctx context.Context, p string, follow bool) (*wire.FileInfo, error) {
	query := "stat"
	if follow {
		query += "&follow"
	}
	var i wire.FileInfo
	return &i, c.doJSON(ctx, http.MethodGet, fileURLPath(p, query), nil, &i)
}

// maxListingLineBytes is the maximum length of a line in a directory listing, in bytes.
const maxListingLineBytes = 64 << 10

// ListDir calls each() for every entry of a directory, in the order in which the machine sends them. An
// incomplete listing is an error.
func (c *Client) ListDir(ctx context.Context, p string, each func(wire.FileInfo) error) error {
	resp, err := c.request(ctx, http.MethodGet, fileURLPath(p, "list"), nil, upgradeRequest{})
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	lines := bufio.NewScanner(withIdleTimeout(resp.Body))
	lines.Buffer(nil, maxListingLineBytes)
	for lines.Scan() {
		var l wire.DirListingLine
		if err := json.Unmarshal(lines.Bytes(), &l); err != nil {
			return fmt.Errorf("cannot read the agent's listing: %w", err)
		}

		switch {
		case l.Error != nil:
			return (&Error{Status: resp.StatusCode, Detail: *l.Error}).asFault()
		case l.End:
			return nil
		case l.File != nil:
			if err := each(*l.File); err != nil {
				return err
			}
		default:
			return errors.New("cannot read the agent's listing: a line contains no directory entry")
		}
	}

	if ctx.Err() != nil {
		return ctx.Err()
	}

	return fault.New(fault.Unreachable, "agent_unreachable", "the connection closed before the listing was complete")
}

// maxReadsWithoutProgress is how many consecutive attempts may return no new data before ReadFile gives up.
const maxReadsWithoutProgress = 5

// ReadFile writes the content of a file to w, from the given offset on. It writes at most limit bytes,
// or everything if limit is negative. If the connection is lost, it reconnects and continues at the
// same offset, provided that the file has not changed. It verifies the machine's checksum.
func (c *Client) ReadFile(ctx context.Context, p string, from, limit int64, w io.Writer) (*wire.FileInfo, error) {
	r := &fileDownload{client: c, path: p, offset: from, endOffset: -1, w: w}
	if limit >= 0 {
		r.endOffset = from + limit
	}

	for failed := 0; ; {
		before := r.offset
		done, err := r.attempt(ctx)
		if done || err == nil {
			return r.info, err
		}
		if r.offset > before {
			failed = 0
		}

		if failed++; failed >= maxReadsWithoutProgress || ctx.Err() != nil || IsLoginRefused(err) {
			return nil, err
		}

		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(time.Duration(failed) * 200 * time.Millisecond):
		}
	}
}

// fileDownload holds the state of one ReadFile call across reconnects.
type fileDownload struct {
	client    *Client
	path      string
	offset    int64 // offset of the next byte to read
	endOffset int64 // offset at which to stop, or a negative value to read to the end of the file
	w         io.Writer
	info      *wire.FileInfo // the file information from the first response
}

// attempt makes a single download attempt. It returns done=true if the download is complete or a retry would not help.
func (d *fileDownload) attempt(ctx context.Context) (done bool, err error) {
	if d.endOffset == d.offset {
		i, err := d.client.Stat(ctx, d.path, true)
		d.info = i
		return true, err
	}

	header := http.Header{}
	if d.offset > 0 || d.endOffset >= 0 {
		last := ""
		if d.endOffset >= 0 {
			last = strconv.FormatInt(d.endOffset-1, 10)
		}
		header.Set("Range", fmt.Sprintf("bytes=%d-%s", d.offset, last))
	}

	if d.info != nil {
		header.Set("If-Match", strconv.Quote(d.info.ETag))
	}

	resp, err := d.client.requestWithHeaders(ctx, http.MethodGet, fileURLPath(d.path, ""), header, nil, nil)
	if err != nil {
		refused, wasRefused := errors.AsType[*Error](err)
		if wasRefused && refused.Detail.Code == wire.CodePrecondition && d.info != nil {
			err = fault.New(fault.Failure, wire.CodeChanged, "%s changed while it was read", d.path)
		}
		return wasRefused || fault.Of(err).Code == wire.CodeChanged, err
	}
	defer resp.Body.Close()

	if d.info == nil {
		var i wire.FileInfo
		text, err := url.QueryUnescape(resp.Header.Get(wire.HeaderFile))
		if err != nil || json.Unmarshal([]byte(text), &i) != nil {
			return true, errors.New("cannot read the agent's description of the file")
		}
		d.info = &i
	}

	sum := sha256.New()
	out := &errTrackingWriter{w: d.w}
	body, limit := withIdleTimeout(resp.Body), int64(math.MaxInt64)
	if d.endOffset >= 0 {
		limit = d.endOffset - d.offset
	}

	n, err := io.Copy(io.MultiWriter(out, sum), io.LimitReader(body, limit))
	d.offset += n
	more := 0
	if err == nil { // HTTP trailers are available only after the body is read to EOF
		if more, err = io.ReadFull(body, make([]byte, 1)); err == io.EOF {
			err = nil
		}
	}

	switch {
	case out.err != nil:
		return true, out.err
	case more > 0:
		return true, fault.New(fault.Failure, wire.CodeTooLarge, "%s: the agent sent more than the %d bytes that fleet asked for", d.path, limit)
	case err != nil && ctx.Err() != nil:
		return true, ctx.Err()
	case err != nil:
		return false, fault.New(fault.Unreachable, "agent_unreachable", "the download of the file is incomplete: %w", err)
	case resp.Trailer.Get(wire.HeaderFileState) != wire.FileUnchanged:
		return true, fault.New(fault.Failure, wire.CodeChanged, "%s changed while it was read", d.path)
	case resp.Trailer.Get(wire.HeaderSHA256) != hex.EncodeToString(sum.Sum(nil)):
		return true, fault.New(fault.Failure, wire.CodeDamaged, "%s: the content was damaged during the transfer", d.path)
	}

	return true, nil
}

// errTrackingWriter wraps a writer and records write errors, so that the caller can tell them from read errors.
type errTrackingWriter struct {
	w   io.Writer
	err error
}

func (w *errTrackingWriter) Write(p []byte) (int, error) {
	n, err := w.w.Write(p)
	if err != nil {
		w.err = err
	}
	return n, err
}

// WriteOptions holds the options of WriteFile.
type WriteOptions struct {
	Mode          string // octal; if empty, an existing file keeps its mode and a new one gets the default
	OnConflict    string // one of the wire.Conflict constants, or ""
	IfMatch       string // if set, the ETag that the existing file must have; "*" matches any file
	CreateParents bool   // create missing directories
}

// WriteFile atomically replaces a file with the data from r. It cannot be repeated after a lost connection,
// because r can be read only once.
func (c *Client) WriteFile(ctx context.Context, p string, how WriteOptions, r io.Reader) (*wire.FileInfo, error) {
	query := url.Values{}
	if how.Mode != "" {
		query.Set("mode", how.Mode)
	}
	if how.CreateParents {
		query.Set("parents", "true")
	}
	if how.OnConflict != "" {
		query.Set("on_conflict", how.OnConflict)
	}

	header := http.Header{}
	if how.IfMatch != "" {
		header.Set("If-Match", strconv.Quote(how.IfMatch))
	}

	trailer := http.Header{wire.HeaderSHA256: nil}
	body := &checksumBody{r: r, sum: sha256.New(), trailer: trailer}
	resp, err := c.requestWithHeaders(ctx, http.MethodPut, fileURLPath(p, query.Encode()), header, body, trailer)
	if own := body.readErr(); own != nil { // report the local read error, which caused the request to fail
		return nil, fmt.Errorf("cannot read the new content: %w", own)
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	var i wire.FileInfo
	if err := json.NewDecoder(io.LimitReader(withIdleTimeout(resp.Body), maxListingLineBytes)).Decode(&i); err != nil {
		return nil, fault.New(fault.Unreachable, "agent_unreachable",
			"the agent's response is incomplete, so the file may or may not have been written: %w", err)
	}

	return &i, nil
}

// checksumBody is a request body that is followed by its checksum. The response can arrive before the
// whole body was read, so a lock protects sourceErr.
type checksumBody struct {
	r       io.Reader
	sum     hash.Hash
	trailer http.Header

	mu        sync.Mutex
	sourceErr error
}

func (b *checksumBody) Read(p []byte) (int, error) {
	n, err := b.r.Read(p)
	b.sum.Write(p[:n])
	switch {
	case err == io.EOF:
		b.trailer.Set(wire.HeaderSHA256, hex.EncodeToString(b.sum.Sum(nil)))
	case err != nil:
		b.mu.Lock()
		b.sourceErr = err
		b.mu.Unlock()
	}
	return n, err
}

func (b *checksumBody) readErr() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sourceErr
}

// Remove removes a file, a symbolic link or an empty directory. With all=true, it also removes a
// directory that is not empty. If "match" is not empty, the file must have this ETag.
func (c *Client) Remove(ctx context.Context, p, match string, all bool) error {
	query := ""
	if all {
		query = "recursive"
	}

	header := http.Header{}
	if match != "" {
		header.Set("If-Match", strconv.Quote(match))
	}

	resp, err := c.requestWithHeaders(ctx, http.MethodDelete, fileURLPath(p, query), header, nil, nil)
	if err != nil {
		return err
	}

	return resp.Body.Close()
}

// requestWithHeaders sends a request with the given headers, and a body that can be read only once. Before any
// request other than GET, it asks for the agent's identity. This checks that the agent answers at all, and
// replaces an invalid token before the body is sent.
func (c *Client) requestWithHeaders(ctx context.Context, method, path string, header http.Header, body io.Reader, trailer http.Header) (*http.Response, error) {
	if method != http.MethodGet {
		if _, err := c.Identity(ctx); err != nil {
			return nil, err
		}
	}

	for try := 0; ; try++ {
		tok, err := c.currentToken(ctx, try > 0)
		if err != nil {
			return nil, err
		}

		resp, err := c.sendWithHeaders(ctx, method, path, header, tok, body, trailer)
		if method == http.MethodGet && isConnectionLost(ctx, err) {
			resp, err = c.sendWithHeaders(ctx, method, path, header, tok, body, trailer)
		}
		if err != nil {
			return nil, unreachableError(ctx, err)
		}
		if resp.StatusCode < 300 {
			return resp, nil
		}

		refused := decodeRefusal(resp)
		if resp.StatusCode == http.StatusUnauthorized && try == 0 && body == nil {
			continue
		}

		return nil, refused.asFault()
	}
}

func (c *Client) sendWithHeaders(
	ctx context.Context, method, path string, header http.Header, token secret.Text, body io.Reader, trailer http.Header,
) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://agent"+path, body)
	if err != nil {
		return nil, err
	}
	req.Header = header
	req.Header.Set("Authorization", "Bearer "+token.Reveal())
	req.Trailer = trailer
	if method != http.MethodGet { // removing a large tree or flushing a large file can be slow
		return c.uploadWithIdleTimeout(req)
	}
	return c.doWithHeaderTimeout(req, callTimeout)
}
