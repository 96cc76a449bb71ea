package api

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/agentd/files"
	"fleet.example/fleet/core/protocol/filecopy"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// stallTimeout is how long agentd waits for a client that neither sends nor accepts data. The
	// time for the whole file is not limited.
	stallTimeout = 60 * time.Second
	// pieceSize is the size in bytes of the chunks in which files are transferred.
	pieceSize = 64 << 10
)

// serveFiles serves requests for files. The path of the file is one escaped segment of the URL. This route bypasses
// http.ServeMux, which would rewrite paths that contain "..".
func (s *Server) serveFiles(w http.ResponseWriter, r *http.Request) error {
	c := s.fileRequests.admitOrEvict(w)
	if c == nil {
		return newStatusError(http.StatusTooManyRequests, wire.CodeBusy, "too many file requests are in progress")
	}
	defer s.fileRequests.end(c)

	p, err := url.PathUnescape(strings.TrimPrefix(r.URL.EscapedPath(), wire.PathFiles))
	if err != nil {
		return newStatusError(http.StatusBadRequest, wire.CodeBadRequest, "invalid escape sequence in the path")
	}

	f, release, err := s.filesForToken(r)
	if err != nil {
		return err
	}
	defer release()

	q := r.URL.Query()
	switch {
	case r.Method == http.MethodGet && q.Has("stat"):
		var i *wire.FileInfo
		if i, err = f.Stat(p, q.Has("follow")); err == nil {
			i.Schema = wire.SchemaFile
			return writeJSON(w, i)
		}
	case r.Method == http.MethodGet && q.Has("list"):
		return listFiles(w, c, f, p)
	case r.Method == http.MethodGet:
		err = sendFile(w, r, c, f, p)
		s.recordUnlessRecent(r, newActivity(wire.ActivityFile, "read", p), err)
	case r.Method == http.MethodPut:
		err = s.receiveFile(w, r, c, f, p, q)
		s.recordActivity(r, newActivity(wire.ActivityFile, "write", p), err)
	case r.Method == http.MethodDelete:
		if err = f.Remove(p, unquoteETag(r.Header.Get("If-Match")), q.Has("recursive")); err == nil {
			w.WriteHeader(http.StatusNoContent)
		}
		s.recordActivity(r, newActivity(wire.ActivityFile, "remove", p), err)
	default:
		return newStatusError(http.StatusMethodNotAllowed, wire.CodeBadRequest, "method not allowed: "+r.Method)
	}

	return err
}

// listFiles streams the entries of a directory, one JSON line each.
func listFiles(w http.ResponseWriter, c *fileRequest, f *files.Files, p string) error {
	enc := json.NewEncoder(deadlineWriter{w, c})
	begun := false
	err := f.List(p, func(i *wire.FileInfo) error {
		begun = true
		return enc.Encode(wire.DirListingLine{File: i})
	})

	switch {
	case err == nil:
		enc.Encode(wire.DirListingLine{End: true})
	case !begun:
		return err
	default:
		_, d := errorResponse(err)
		enc.Encode(wire.DirListingLine{Error: &d})
	}

	return nil
}

// sendFile sends a file or the requested range of it. The trailers contain the checksum of
// the data, and whether the file changed while it was read.
func sendFile(w http.ResponseWriter, r *http.Request, c *fileRequest, f *files.Files, p string) error {
	file, i, err := f.Open(p)
	if err != nil {
		return err
	}
	defer file.Close()

	if m := unquoteETag(r.Header.Get("If-Match")); m != "" && m != "*" && m != i.ETag {
		return &wire.Refusal{Code: wire.CodePrecondition, Msg: string(i.Path) + " does not match the given ETag"}
	}

	whole := io.NewSectionReader(file, 0, i.Size)
	if r.Header.Get("Range") != "" { // a range needs the true size, which stat does not report in /proc and /sys
		if whole, err = filecopy.TrueSizeReader(file, string(i.Path)); err != nil {
			return wire.RefusalFromFileError(err, string(i.Path))
		}
	}

	from, to, partial, err := parseRange(r.Header.Get("Range"), whole.Size())
	if err != nil {
		return err
	}

	i.Schema = wire.SchemaFile
	described, err := json.Marshal(i)
	if err != nil {
		return err
	}

	h := w.Header()
	h.Set("Content-Type", "application/octet-stream")
	h.Set("ETag", strconv.Quote(i.ETag))
	h.Set("Accept-Ranges", "bytes")
	h.Set(wire.HeaderFile, url.QueryEscape(string(described)))
	h.Set("Trailer", wire.HeaderSHA256+", "+wire.HeaderFileState)

	status := http.StatusOK
	if partial {
		status = http.StatusPartialContent
		h.Set("Content-Range", "bytes "+strconv.FormatInt(from, 10)+"-"+strconv.FormatInt(to-1, 10)+"/"+strconv.FormatInt(whole.Size(), 10))
	}

	w.WriteHeader(status)
	var content io.Reader = io.NewSectionReader(whole, from, to-from)
	if i.Size == 0 && !partial { // files in /proc report size 0 although they have content, see proc(5)
		content = file
	}

	sum := sha256.New()
	sent, err := io.CopyBuffer(io.MultiWriter(deadlineWriter{w, c}, sum), content, make([]byte, pieceSize))
	sentIsCurrent := func() bool {
		return f.CheckUnchanged(file, i) == nil || files.WasOnlyAppended(file, i, io.NewSectionReader(file, from, sent), sum.Sum(nil))
	}
	state := wire.CodeChanged
	// Fewer bytes than expected are no error, because sysfs files can be shorter than their reported size.
	if err == nil && sentIsCurrent() {
		state = wire.FileUnchanged
	}

	h.Set(wire.HeaderSHA256, hex.EncodeToString(sum.Sum(nil)))
	h.Set(wire.HeaderFileState, state)
	return nil
}

// parseRange parses a Range header with one range of bytes. A range that extends beyond the end of the file is
// truncated.
func parseRange(header string, size int64) (from, to int64, partial bool, err error) {
	if header == "" {
		return 0, size, false, nil
	}

	bad := &wire.Refusal{Code: wire.CodeBadRange, Msg: "invalid range for a file of " + strconv.FormatInt(size, 10) + " bytes"}
	r, ok := strings.CutPrefix(header, "bytes=")
	first, last, dash := strings.Cut(r, "-")
	if !ok || !dash {
		return 0, 0, false, bad
	}

	if first == "" { // "-n" means the last n bytes
		n, err := strconv.ParseInt(last, 10, 64)
		if err != nil || n <= 0 {
			return 0, 0, false, bad
		}
		return max(0, size-n), size, true, nil
	}

	from, err = strconv.ParseInt(first, 10, 64)
	if err != nil || from < 0 || from > size {
		return 0, 0, false, bad
	}

	to = size
	if last != "" {
		n, err := strconv.ParseInt(last, 10, 64)
		if err != nil || n < from {
			return 0, 0, false, bad
		}
		to = min(size-1, n) + 1
	}

	return from, max(from, to), true, nil
}

// receiveFile stores a file. The client may send the file's checksum in a trailer.
func (s *Server) receiveFile(w http.ResponseWriter, r *http.Request, c *fileRequest, f *files.Files, p string, q url.Values) error {
	i, err := f.Write(files.WriteRequest{
		Path: p, Mode: q.Get("mode"), OnConflict: q.Get("on_conflict"), IfMatch: unquoteETag(r.Header.Get("If-Match")),
		MakeParents: q.Get("parents") == "true",
		Body:        deadlineReader{r.Body, c}, ExpectedSum: func() string { return r.Trailer.Get(wire.HeaderSHA256) },
	})
	if err != nil {
		return err
	}
	s.Logger.Info("file written", "bytes", i.Size)
	i.Schema = wire.SchemaFile
	return writeJSON(w, i)
}

// unquoteETag removes the quotes of an entity tag.
func unquoteETag(tag string) string { return strings.Trim(tag, `"`) }

// deadlineWriter writes to the client, setting a deadline for each piece.
type deadlineWriter struct {
	io.Writer
	*fileRequest
}

func (w deadlineWriter) Write(p []byte) (int, error) {
	return w.timedTransfer(p, w.Writer.Write, w.rc.SetWriteDeadline)
}

// deadlineReader reads the request body, setting a deadline for each piece.
type deadlineReader struct {
	io.Reader
	*fileRequest
}

func (r deadlineReader) Read(p []byte) (int, error) {
	n, err := r.timedTransfer(p, r.Reader.Read, r.rc.SetReadDeadline)
	switch {
	case err == nil || err == io.EOF:
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = &wire.Refusal{Code: wire.CodeDamaged, Msg: "timeout while receiving the content"}
	default:
		err = &wire.Refusal{Code: wire.CodeDamaged, Msg: "the connection was closed before all content was received"}
	}
	return n, err
}
