package fanout

import (
	"bytes"
	"fmt"
	"strings"
)

// appendSanitized appends one line of a machine's output so that a terminal cannot show it as another machine's.
// "prefix" has just been written, and is written again after a carriage return, so that a progress bar keeps working.
//
// Colours and "erase to the end of the line" stay, and a colour ends with the line. Every other control character that
// moves the cursor or begins a sequence is escaped.
func appendSanitized(dst, line []byte, prefix string) []byte {
	text, ending := splitLineBreak(line)
	coloured := false
	for {
		i := indexOfControl(text)
		if i < 0 {
			break
		}

		dst = append(dst, text[:i]...)
		text = text[i:]
		n := 1
		switch parameters, final := parseCSI(text); {
		case text[0] == '\r':
			dst = append(append(dst, '\r'), prefix...)
		case final == 'm', final == 'K' && (parameters == "" || parameters == "0"):
			n = len("\x1b[") + len(parameters) + 1
			dst = append(dst, text[:n]...)
			if final == 'm' {
				coloured = strings.Trim(parameters, "0") != ""
			}
		case text[0] == 0xc2:
			n = 2
			dst = fmt.Appendf(dst, `\u%04x`, text[1])
		default:
			dst = fmt.Appendf(dst, `\x%02x`, text[0])
		}

		text = text[n:]
	}

	dst = append(dst, text...)
	if coloured {
		dst = append(dst, "\x1b[m"...)
	}

	return append(dst, ending...)
}

// splitLineBreak separates a line from its line break, and gives it one if it has none.
func splitLineBreak(line []byte) (text []byte, ending string) {
	if text, found := bytes.CutSuffix(line, []byte("\r\n")); found {
		return text, "\r\n"
	}
	return bytes.TrimSuffix(line, []byte("\n")), "\n"
}

// indexOfControl returns the index of the first backspace, VT, FF, CR, SO, ESC or C1 control in UTF-8, or -1.
func indexOfControl(text []byte) int {
	for i, c := range text {
		isC1 := c == 0xc2 && i+1 < len(text) && text[i+1] >= 0x80 && text[i+1] <= 0x9f
		if c == '\b' || (c >= '\v' && c <= 0x0e) || c == 0x1b || isC1 {
			return i
		}
	}
	return -1
}

// parseCSI returns the parts of a sequence "ESC [ PARAMETERS FINAL" at the start of a text (ECMA-48, 5.4). "final"
// is 0 if there is no such sequence.
func parseCSI(text []byte) (parameters string, final byte) {
	rest, found := bytes.CutPrefix(text, []byte("\x1b["))
	after := bytes.TrimLeft(rest, "0123456789;:")
	if !found || len(after) == 0 {
		return "", 0
	}
	return string(rest[:len(rest)-len(after)]), after[0]
}
