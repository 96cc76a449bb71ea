// Package logtext defines the format of an uploaded log: whole lines of UTF-8, compressed with gzip. The text
// has at most wire.MaxLogBytes bytes. The package does not interpret the lines.
package logtext

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"

	"fleet.example/fleet/core/protocol/wire"
)

// Tail returns the last n lines of text.
func Tail(text []byte, n int) []byte {
	from := len(text)
	for i := 0; i < n && from > 0; i++ {
		from = bytes.LastIndexByte(text[:from-1], '\n') + 1
	}
	return text[from:]
}

// CompressTail compresses as many of the newest complete lines as fit into wire.MaxLogBytes bytes. It also reports whether
// it dropped older lines.
func CompressTail(text []byte) (packed []byte, truncated bool) {
	// Only the uncompressed text is limited here. The compressed form then fits in wire.MaxLogBytes too: gzip can enlarge
	// a short text, but it always shrinks valid UTF-8 whose size is near the limit.
	text = bytes.ToValidUTF8(text[:bytes.LastIndexByte(text, '\n')+1], []byte("?"))
	if truncated = len(text) > wire.MaxLogBytes; truncated {
		_, text, _ = bytes.Cut(text[len(text)-wire.MaxLogBytes-1:], []byte("\n"))
	}
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write(text) // a write to memory cannot fail
	w.Close()
	return b.Bytes(), truncated
}

// Decompress returns the text of a packed log. It refuses a text that is longer than wire.MaxLogBytes.
func Decompress(packed []byte) (text []byte, err error) {
	r, err := gzip.NewReader(bytes.NewReader(packed))
	if err == nil {
		text, err = io.ReadAll(io.LimitReader(r, wire.MaxLogBytes+1))
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("cannot decompress the log: %w", err)
	case len(text) > wire.MaxLogBytes:
		return nil, fmt.Errorf("the log is too long (limit %d bytes)", wire.MaxLogBytes)
	}
	return text, nil
}
