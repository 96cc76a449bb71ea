package ansi

import (
	"bytes"
	"slices"
	"unicode/utf8"
)

// A Screen keeps this much of the text that has scrolled away.
const (
	MaxScrollbackLines = 2000
	maxScrollbackBytes = 512 << 10
)

const newline = "\r\n"

// scrollback holds lines as output that prints them, so they wrap at any width.
type scrollback struct {
	text      []byte
	rowsAdded int  // how many rows were added
	truncated bool // old lines were dropped
}

func (s *scrollback) add(cells []cell, continues bool) {
	s.rowsAdded++
	s.text = appendCells(s.text, cells)
	if !continues {
		s.text = append(s.text, newline...)
	}
	if len(s.text) > 2*maxScrollbackBytes {
		s.trim()
	}
}

// trim drops what exceeds the limits.
func (s *scrollback) trim() {
	from := s.offsetOfLastLines(MaxScrollbackLines)
	if earliest := len(s.text) - maxScrollbackBytes; from < earliest {
		from = earliest + SafeStartOffset(s.text[earliest:])
	}
	if from > 0 {
		s.text = slices.Delete(s.text, 0, from)
		s.truncated = true
	}
}

// offsetOfLastLines returns the offset of the last n complete lines.
func (s *scrollback) offsetOfLastLines(n int) int {
	end := len(s.text)
	for range n + 1 {
		if end = bytes.LastIndexByte(s.text[:end], '\n'); end < 0 {
			break
		}
	}
	return end + 1
}

// SafeStartOffset returns a good place to begin showing output: the start of a line, or else of a sequence or a character.
func SafeStartOffset(output []byte) int {
	if i := bytes.IndexByte(output, '\n'); i >= 0 {
		return i + 1
	}
	if i := bytes.IndexByte(output, Escape); i >= 0 {
		return i
	}
	return max(slices.IndexFunc(output, utf8.RuneStart), 0)
}

// appendCells appends output that prints the cells. It begins and ends in the default style.
func appendCells(out []byte, cells []cell) []byte {
	var pen style
	for i := range cells {
		c := &cells[i]
		if c.char == 0 {
			continue
		}

		if c.style != pen {
			pen = c.style
			out = pen.appendSGR(out)
		}

		out = utf8.AppendRune(out, c.char)
		for _, mark := range c.combiningMarks {
			if mark != 0 {
				out = utf8.AppendRune(out, mark)
			}
		}
	}

	if pen != (style{}) {
		out = style{}.appendSGR(out)
	}

	return out
}
