package planeclient

import (
	"bufio"
	"errors"
	"strings"
)

var (
	errLongRow = errors.New("the row is too long")
	errSyntax  = errors.New("malformed JSON")
)

// jsonScanner splits a JSON stream into values. It finds their boundaries but does not validate them.
type jsonScanner struct {
	r   *bufio.Reader
	buf []byte
}

// peek skips white space, and returns the next byte without consuming it.
func (v *jsonScanner) peek() (byte, error) {
	for range maxRowBytes {
		c, err := v.r.ReadByte()
		if err != nil {
			return 0, err
		}
		if strings.IndexByte(" \t\r\n", c) < 0 {
			return c, v.r.UnreadByte()
		}
	}
	return 0, errLongRow
}

func (v *jsonScanner) expect(want byte) error {
	c, err := v.peek()
	if err != nil {
		return err
	}
	if c != want {
		return errSyntax
	}
	_, err = v.r.Discard(1)
	return err
}

// eachElement reads an array or an object. Each call to element() must read one element or field.
func (v *jsonScanner) eachElement(open, end byte, element func() error) error {
	if err := v.expect(open); err != nil {
		return err
	}

	for first := true; ; first = false {
		c, err := v.peek()
		if c == end {
			return v.expect(end)
		}
		if err == nil && !first {
			err = v.expect(',')
		}
		if err == nil {
			err = element()
		}
		if err != nil {
			return err
		}
	}
}

var punctuation = [256]bool{'"': true, '\\': true, ',': true, ':': true, '{': true, '}': true, '[': true, ']': true}

// nextValue returns the text of the next value, without the delimiter that follows it. The text is at most maxRowBytes
// bytes long, and is valid until the next call.
func (v *jsonScanner) nextValue() ([]byte, error) {
	v.buf = v.buf[:0]
	depth, quoted, escaped := 0, false, false
	for len(v.buf) < maxRowBytes {
		if _, err := v.r.Peek(1); err != nil {
			return nil, err
		}

		part, _ := v.r.Peek(min(v.r.Buffered(), maxRowBytes-len(v.buf)))
		for i, c := range part {
			if !punctuation[c] && !escaped {
				continue
			}

			switch {
			case escaped:
				escaped = false
			case c == '"':
				quoted = !quoted
			case quoted:
				escaped = c == '\\'
			case depth == 0 && c != '{' && c != '[':
				v.buf = append(v.buf, part[:i]...)
				v.r.Discard(i)
				return v.buf, nil
			case c == '{' || c == '[':
				depth++
			case c == '}' || c == ']':
				depth--
			}
		}

		v.buf = append(v.buf, part...)
		v.r.Discard(len(part))
	}

	return nil, errLongRow
}
