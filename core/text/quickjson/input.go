package quickjson

import (
	"encoding/json"
	"strings"
	"unicode/utf8"
)

// input is a JSON document with a read position.
type input struct {
	data []byte
	text string // a copy of data; decoded strings are substrings of this copy
	pos  int
}

// consume consumes s if the remaining input starts with it, and reports whether it did.
func (in *input) consume(s string) bool {
	ok := strings.HasPrefix(in.text[in.pos:], s)
	if ok {
		in.pos += len(s)
	}
	return ok
}

func (in *input) consumeByte(c byte) bool {
	ok := in.pos < len(in.text) && in.text[in.pos] == c
	if ok {
		in.pos++
	}
	return ok
}

// parseElements parses a JSON array or object, calling element() for each member.
func (in *input) parseElements(open, end byte, element func() bool) bool {
	if !in.consumeByte(open) {
		return false
	}
	if in.consumeByte(end) {
		return true
	}

	for element() {
		if !in.consumeByte(',') {
			return in.consumeByte(end)
		}
	}

	return false
}

// needsNoEscape marks the ASCII bytes that need no escaping in a JSON string.
var needsNoEscape = func() (is [256]bool) {
	for c := ' '; c < utf8.RuneSelf; c++ {
		is[c] = c != '"' && c != '\\'
	}
	return is
}()

// readString reads a JSON string. It falls back to encoding/json for escapes and non-ASCII characters.
func (in *input) readString() (string, bool) {
	start, text, plain := in.pos, in.text, true
	if !in.consumeByte('"') {
		return "", false
	}

	for i := in.pos; i < len(text); i++ {
		switch c := text[i]; {
		case needsNoEscape[c]:
		case c == '"':
			if in.pos = i + 1; plain {
				return text[start+1 : i], true
			}
			var s string
			err := json.Unmarshal(in.data[start:in.pos], &s)
			return s, err == nil
		case c == '\\':
			plain = false
			i++
		default:
			plain = false
		}
	}

	return "", false
}

// readNumber reads a number without an exponent (RFC 8259, section 6). It returns "" if there is none.
func (in *input) readNumber() string {
	start := in.pos
	in.consumeByte('-')
	if (!in.consumeByte('0') && !in.consumeDigits()) || (in.consumeByte('.') && !in.consumeDigits()) {
		return ""
	}
	return in.text[start:in.pos]
}

func (in *input) consumeDigits() bool {
	start := in.pos
	for in.pos < len(in.text) && in.text[in.pos] >= '0' && in.text[in.pos] <= '9' {
		in.pos++
	}
	return in.pos > start
}
