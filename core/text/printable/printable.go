// Package printable makes text from other computers and programs safe to print. Such text can contain control
// characters, which a terminal would execute.
//
// Commands print through command.Text, which uses this package. Use it directly only for other
// writers, such as loggers. It imports only the standard library, because small programs link it.
package printable

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Line makes text safe to print on one line. It shows control characters and invisible characters as
// escapes, such as \x1b.
func Line(s string) string {
	if isPrintableASCII(s, false) {
		return s
	}
	return string(appendEscaped(make([]byte, 0, len(s)+16), s, false))
}

// Text is like Line, but leaves line breaks and tabs as they are.
func Text(s string) string {
	if isPrintableASCII(s, true) {
		return s
	}
	return string(appendEscaped(nil, s, true))
}

// isPrintableASCII reports whether the text contains only printable ASCII characters. If "lines" is true, line breaks
// and tabs are allowed too.
func isPrintableASCII[T string | []byte](s T, lines bool) bool {
	for i := range len(s) {
		c := s[i]
		layout := lines && (c == '\n' || c == '\t')
		if (c < ' ' && !layout) || c >= 0x7f {
			return false
		}
	}
	return true
}

// isControlOrInvisible reports whether r is a control character or is invisible, such as a bidirectional mark or a
// zero-width character.
func isControlOrInvisible(r rune) bool {
	return r < ' ' || (r >= 0x7f && r < 0xa0) ||
		(r >= 0xa0 && (unicode.In(r, unicode.Cf, unicode.Zl, unicode.Zp, unicode.Other_Default_Ignorable_Code_Point)))
}

// appendEscaped appends s with escapes for hidden characters and invalid UTF-8. If "lines" is true, line breaks and
// tabs stay as they are. Valid JSON stays valid: the only escape that JSON lacks, \xNN, is used for C0 controls and
// invalid UTF-8, and JSON strings cannot contain either.
func appendEscaped(dst []byte, s string, lines bool) []byte {
	for i := 0; i < len(s); {
		r, n := utf8.DecodeRuneInString(s[i:])
		switch {
		case r == utf8.RuneError && n == 1:
			dst = fmt.Appendf(dst, `\x%02x`, s[i])
		case !isControlOrInvisible(r), lines && startsWithTabOrNewline(s[i:]):
			dst = append(dst, s[i:i+n]...)
		case r == '\n':
			dst = append(dst, `\n`...)
		case r == '\r':
			dst = append(dst, `\r`...)
		case r == '\t':
			dst = append(dst, `\t`...)
		case r < ' ':
			dst = fmt.Appendf(dst, `\x%02x`, r)
		case r > 0xffff: // a surrogate pair, as in JSON
			high, low := utf16.EncodeRune(r)
			dst = fmt.Appendf(dst, `\u%04x\u%04x`, high, low)
		default:
			dst = fmt.Appendf(dst, `\u%04x`, r)
		}

		i += n
	}

	return dst
}

// startsWithTabOrNewline reports whether s, which must not be empty, starts with a tab or a line ending.
func startsWithTabOrNewline(s string) bool {
	return s[0] == '\n' || s[0] == '\t' || strings.HasPrefix(s, "\r\n")
}

// NewWriter returns a writer for multi-line text from another computer or program, and for JSON. Line breaks and
// tabs stay as they are. All other control characters and invisible characters are escaped. An incomplete
// UTF-8 sequence or CRLF is held back until the next write. The writer is safe for concurrent use.
func NewWriter(w io.Writer) io.Writer { return &escapingWriter{w: w} }

type escapingWriter struct {
	w io.Writer

	mu      sync.Mutex
	pending []byte // a partial character or \r, held back until the next write
}

func (w *escapingWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if len(w.pending) == 0 && isPrintableASCII(p, true) {
		return w.w.Write(p)
	}

	text := append(w.pending, p...)
	whole := len(text)
	for i := 1; i <= min(utf8.UTFMax, len(text)); i++ {
		if c := text[len(text)-i]; utf8.RuneStart(c) {
			mayBeginLineEnd := i == 1 && c == '\r'
			if !utf8.FullRune(text[len(text)-i:]) || mayBeginLineEnd {
				whole -= i
			}
			break
		}
	}

	w.pending = append([]byte(nil), text[whole:]...)
	if _, err := w.w.Write(appendEscaped(nil, string(text[:whole]), true)); err != nil {
		return 0, err
	}

	return len(p), nil
}
