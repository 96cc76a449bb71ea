package textfile

import (
	"bufio"
	"encoding/binary"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

// asUTF8 returns a reader that converts the input if it is UTF-16 (RFC 2781). Other input is returned
// unchanged.
func asUTF8(in *bufio.Reader) *bufio.Reader {
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		unit := func(i int) uint16 {
			b, err := in.Peek(2*i + 2)
			if err != nil {
				return 0
			}
			return order.Uint16(b[2*i:])
		}
		ascii := func(i int) bool { return unit(i) > 0 && unit(i) < utf8.RuneSelf }
		if unit(0) == 0xfeff || (ascii(0) && ascii(1)) {
			return bufio.NewReader(&stickyErrReader{src: &utf16Reader{in: in, order: order}})
		}
	}

	return in
}

type utf16Reader struct {
	in      io.Reader
	order   binary.ByteOrder
	buf     [utf8.UTFMax]byte
	pending []byte // the unread part of the last character
}

func (u *utf16Reader) Read(p []byte) (int, error) {
	if len(u.pending) == 0 {
		c, err := u.readCodeUnit()
		if err != nil {
			return 0, err
		}

		if utf16.IsSurrogate(c) {
			low, err := u.readCodeUnit()
			if err != nil && err != io.EOF {
				return 0, err
			}
			if c = utf16.DecodeRune(c, low); c == utf8.RuneError {
				return 0, ErrEncoding
			}
		}

		u.pending = utf8.AppendRune(u.buf[:0], c)
	}

	n := copy(p, u.pending)
	u.pending = u.pending[n:]
	return n, nil
}

func (u *utf16Reader) readCodeUnit() (rune, error) {
	_, err := io.ReadFull(u.in, u.buf[:2])
	if err == io.ErrUnexpectedEOF {
		err = ErrEncoding
	}
	if err != nil {
		return 0, err
	}
	return rune(u.order.Uint16(u.buf[:2])), nil
}
