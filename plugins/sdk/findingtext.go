package sdk

import (
	"strings"
	"unicode"
)

// A finding's text is repaired and never rejected, because bad text must not make a blocker disappear.

const (
	// maxFindingText limits a finding's detail and its remedy, in bytes.
	maxFindingText = 1024
	// cutMark ends a text that was shortened.
	cutMark = " …"
	// lineBreaks has the control characters that end a line.
	lineBreaks = "\n\r\v\f\u0085"
)

// toValidUTF8 replaces invalid UTF-8, which protobuf refuses to send.
func toValidUTF8(s string) string { return strings.ToValidUTF8(s, string(unicode.ReplacementChar)) }

// firstPrintableLine shortens a finding's text to one printable line. It never joins lines, because a remedy could then become
// a different command. A long line may be cut within a word, and ends with cutMark.
func firstPrintableLine(s string) string {
	if isPrintable(s, maxFindingText) {
		return s
	}

	line := strings.TrimSpace(s)
	end := strings.IndexAny(line, lineBreaks)
	isCut := end >= 0
	if isCut {
		line = line[:end]
	}

	line = strings.Map(printableRune, line)
	if !isCut && len(line) <= maxFindingText {
		return line
	}

	line = line[:min(len(line), maxFindingText-len(cutMark))]
	return strings.ToValidUTF8(line, "") + cutMark
}

func printableRune(r rune) rune {
	switch {
	case r == '\t':
		return ' '
	case unicode.IsControl(r):
		return unicode.ReplacementChar
	}
	return r
}
