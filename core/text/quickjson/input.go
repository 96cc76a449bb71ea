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
	at   int
}

// take consumes s if the remaining input starts with it, and reports whether it did.
func (in *input) take(s string) bool {
	ok := strings.HasPrefix(in.text[in.at:], s)
	if ok {
		in.at += len(s)
	}
	return ok
}

func (in *input) takeByte(c byte) bool {
	ok := in.at < len(in.text) && in.text[in.at] == c
	if ok {
		in.at++
	}
	return ok
}

// list parses a JSON array or object, calling element() for each member.
func (in *input) list(open, end byte, element func() bool) bool {
	if !in.takeByte(open) {
		return false
	}
	if in.takeByte(end) {
		return true
	}

	for element() {
		if !in.takeByte(',') {
			return in.takeByte(end)
		}
	}

	return false
}

// ordinary marks the ASCII bytes that need no escaping in a JSON string.
var ordinary = func() (is [256]bool) {
	for c := ' '; c < utf8.RuneSelf; c++ {
		is[c] = c != '"' && c != '\\'
	}
	return is
}()

// string reads a JSON string. It falls back to encoding/json for escapes and non-ASCII characters.
func (in *input) string() (string, bool) {
	start, text, plain := in.at, in.text, true
	if !in.takeByte('"') {
		return "", false
	}

	for i := in.at; i < len(text); i++ {
		switch c := text[i]; {
		case ordinary[c]:
		case c == '"':
			if in.at = i + 1; plain {
				return text[start+1 : i], true
			}
			var s string
			err := json.Unmarshal(in.data[start:in.at], &s)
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

// number reads a number without an exponent (RFC 8259, section 6). It returns "" if there is none.
func (in *input) number() string {
	start := in.at
	in.takeByte('-')
	if (!in.takeByte('0') && !in.digits()) || (in.takeByte('.') && !in.digits()) {
		return ""
	}
	return in.text[start:in.at]
}

func (in *input) digits() bool {
	start := in.at
	for in.at < len(in.text) && in.text[in.at] >= '0' && in.text[in.at] <= '9' {
		in.at++
	}
	return in.at > start
}
