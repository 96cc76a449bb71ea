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

// values splits a JSON stream into values. It finds their boundaries but does not validate them.
type values struct {
	r     *bufio.Reader
	value []byte
}

// peek skips white space, and returns the next byte without consuming it.
func (v *values) peek() (byte, error) {
	for range maxRow {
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

func (v *values) expect(want byte) error {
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

// list reads an array or an object. Each call to element() must read one element or field.
func (v *values) list(open, end byte, element func() error) error {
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

// next returns the text of the next value, without the delimiter that follows it. The text is at most maxRow
// bytes long, and is valid until the next call.
func (v *values) next() ([]byte, error) {
	v.value = v.value[:0]
	depth, quoted, escaped := 0, false, false
	for len(v.value) < maxRow {
		if _, err := v.r.Peek(1); err != nil {
			return nil, err
		}

		part, _ := v.r.Peek(min(v.r.Buffered(), maxRow-len(v.value)))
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
				v.value = append(v.value, part[:i]...)
				v.r.Discard(i)
				return v.value, nil
			case c == '{' || c == '[':
				depth++
			case c == '}' || c == ']':
				depth--
			}
		}

		v.value = append(v.value, part...)
		v.r.Discard(len(part))
	}

	return nil, errLongRow
}
