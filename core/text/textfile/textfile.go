// Package textfile normalizes the encodings and line endings that editors and shells produce. Every text file
// that a user supplies passes through this package before it is parsed.
//
// The invariant: files that look the same in an editor give the same bytes, in UTF-8 with LF line
// ends. A file that has this form already stays unchanged, and lines keep their numbers.
//
//   - UTF-16 is recognized by its byte order mark. Without one, or if it is damaged, it is refused.
//   - A byte order mark is removed from the start of every line, because users join files with cat.
//   - CR LF ends a line. A lone CR ends a line only if the file's first line also ends with a lone CR.
//     Otherwise it is kept as data, because a script may contain a literal CR.
//
// The package does not guess other encodings, such as Latin-1. Such text passes through unchanged, and CheckEncoding
// rejects it.
//
// The package must not know what the text means. Never use it for data that fleet only carries,
// or for signed bytes.
package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"
)

const byteOrderMark = "\ufeff"

// Decode converts file content to UTF-8 with LF line endings. Invalid UTF-16 is returned unchanged, so that the
// caller's parser rejects it.
func Decode(saved []byte) []byte {
	text, err := io.ReadAll(NewReader(bytes.NewReader(saved)))
	if err != nil {
		return saved
	}
	return text
}

// ReadDecoded returns the decoded text of a file. It refuses a file with more than "limit" bytes.
func ReadDecoded(path string, limit int64) ([]byte, error) {
	f, err := OpenInterruptible(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	saved, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(saved)) > limit {
		return nil, fmt.Errorf("%s is larger than %d bytes", path, limit)
	}

	return Decode(saved), nil
}

// ErrEncoding means that text has an unknown encoding, or several encodings.
var ErrEncoding = errors.New("the text is neither UTF-8 nor UTF-16; save the file as UTF-8")

// CheckEncoding returns ErrEncoding if decoded text is invalid UTF-8 or contains a NUL. Call it if the parser would not
// reject such bytes itself.
func CheckEncoding(text string) error {
	if !utf8.ValidString(text) || strings.Contains(text, "\x00") {
		return ErrEncoding
	}
	return nil
}

// NewReader returns a reader that decodes text in constant memory. The reader delivers each line as soon as its
// LF arrives. It returns ErrEncoding for UTF-16 that is damaged or has no byte order mark.
func NewReader(saved io.Reader) io.Reader {
	return &normalizingReader{in: bufio.NewReader(&stickyErrReader{src: saved})}
}

type normalizingReader struct {
	in             *bufio.Reader
	encodingKnown  bool // the encoding is known, and r.in returns UTF-8
	inLine         bool // a part of the current line was read
	firstLineEnded bool // the first line has ended
	usesBareCR     bool // the first line has ended with a single CR
}

// Read returns a part of a line, or a line end.
func (r *normalizingReader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if !r.encodingKnown {
		r.in, r.encodingKnown = asUTF8(r.in), true
	}

	if !r.inLine {
		r.consumePrefix(byteOrderMark)
		r.inLine = true
	}

	if r.consumeLineEnd() {
		r.inLine, r.firstLineEnded = false, true
		return copy(p, "\n"), nil
	}

	if _, err := r.in.Peek(1); err != nil {
		return 0, err
	}

	part, _ := r.in.Peek(min(r.in.Buffered(), len(p)))
	if i := bytes.IndexAny(part[1:], "\r\n"); i >= 0 {
		part = part[:1+i]
	}

	return r.in.Discard(copy(p, part))
}

// consumeLineEnd consumes a line ending if one comes next.
func (r *normalizingReader) consumeLineEnd() bool {
	if r.consumePrefix("\n") || r.consumePrefix("\r\n") {
		return true
	}
	mayEndWithCR := r.usesBareCR || !r.firstLineEnded
	if mayEndWithCR && r.consumePrefix("\r") {
		r.usesBareCR = true
		return true
	}
	return false
}

// consumePrefix consumes s if the input continues with it. It stops at the first byte that differs, so that it does not
// block needlessly.
func (r *normalizingReader) consumePrefix(s string) bool {
	for i := range len(s) {
		if next, err := r.in.Peek(i + 1); err != nil || next[i] != s[i] {
			return false
		}
	}
	r.in.Discard(len(s))
	return true
}

// stickyErrReader wraps a reader and repeats its first error on every later read. A terminal reports EOF only once, and
// bufio.Reader.Peek would otherwise swallow it.
type stickyErrReader struct {
	src io.Reader
	err error
}

func (e *stickyErrReader) Read(p []byte) (n int, _ error) {
	if e.err == nil {
		n, e.err = e.src.Read(p)
	}
	return n, e.err
}

// IsBackupOrDisabledName reports whether a file's name is one that editors, patch and package managers give to an old or unfinished
// version, or that a person gives to a file to turn it off. Code that reads all files of a directory skips these.
func IsBackupOrDisabledName(name string) bool {
	suffixes := []string{"~", ",", ",v", ".bak", ".old", ".orig", ".rej", ".save", ".swp", ".tmp", ".cfsaved", ".disabled", ".distrib",
		".rpmnew", ".rpmorig", ".rpmsave", ".pacnew", ".pacsave", ".apk-new"}
	extension := filepath.Ext(name)
	return strings.HasPrefix(name, "#") || strings.HasPrefix(extension, ".dpkg-") || strings.HasPrefix(extension, ".ucf-") ||
		slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
}
