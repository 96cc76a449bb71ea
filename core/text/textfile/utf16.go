package textfile

import (
	"bufio"
	"bytes"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// asUTF8 returns a reader that converts the input if it starts with a UTF-16 byte order mark. Other input is returned
// unchanged, except for UTF-16 without a mark: a parser that skips malformed lines would take it for an empty file.
func asUTF8(in *bufio.Reader) *bufio.Reader {
	start, _ := in.Peek(2)
	switch {
	case string(start) == "\xff\xfe":
		return fromUTF16(in, unicode.LittleEndian)
	case string(start) == "\xfe\xff":
		return fromUTF16(in, unicode.BigEndian)
	case len(start) == 2 && bytes.Count(start, []byte{0}) == 1:
		return bufio.NewReader(&stickyErrReader{err: ErrEncoding})
	}
	return in
}

func fromUTF16(in *bufio.Reader, order unicode.Endianness) *bufio.Reader {
	return bufio.NewReader(transform.NewReader(in, losslessDecoder{Encoding: unicode.UTF16(order, unicode.IgnoreBOM)}))
}

// losslessDecoder returns ErrEncoding for damaged input, which x/text would silently replace with U+FFFD.
type losslessDecoder struct {
	encoding.Encoding
	transform.NopResetter
}

func (d losslessDecoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	nDst, nSrc, err = d.NewDecoder().Transform(dst, src, atEOF)
	if original, _ := d.NewEncoder().Bytes(dst[:nDst]); !bytes.Equal(original, src[:nSrc]) {
		return 0, 0, ErrEncoding
	}
	return nDst, nSrc, err
}
