package printable

import "unicode/utf8"

// EscapeAndTruncate escapes control characters in s and shortens the result to n characters.
func EscapeAndTruncate(s string, n int) string {
	s = Line(s)
	if len(s) <= n || utf8.RuneCountInString(s) <= n {
		return s
	}
	return string([]rune(s)[:n-1]) + "…"
}
