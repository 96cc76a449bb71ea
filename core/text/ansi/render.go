package ansi

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// ScrollbackTruncated reports whether old lines were dropped from the scrollback.
func (s *Screen) ScrollbackTruncated() bool {
	s.scrollback.trim()
	return s.scrollback.truncated
}

// RenderInline returns output that shows the scrollback and the screen in a terminal of the same size, and restores the cursor
// and the modes. It starts on the terminal's current line, and erases nothing above it.
func (s *Screen) RenderInline() []byte {
	return s.render(s.main.rowsWithTextOrCursor(), s.tracker.Modes.UsesAlternateScreen())
}

// RenderFullWindow is like RenderInline, but also restores the position of each row, by scrolling the terminal's earlier
// text out of the window. A program that addresses rows would otherwise draw over that text.
func (s *Screen) RenderFullWindow() []byte { return s.render(s.rows, true) }

// StyledText returns output that prints the scrollback and the screen in color, for a program that has exited. If the
// alternate screen is in use, its text follows the rest.
func (s *Screen) StyledText() []byte {
	out := s.appendRows(s.scrollbackText(), &s.main, 0, s.main.rowsWithTextOrCursor())
	if used := s.alternate.usedRows(); s.tracker.Modes.UsesAlternateScreen() && used > 0 {
		if len(out) > 0 && !bytes.HasSuffix(out, []byte(newline)) {
			out = append(out, newline...)
		}
		out = append(s.appendRows(out, &s.alternate, 0, used), newline...)
	}
	return out
}

// PlainText is like StyledText, but returns plain text without trailing spaces and empty last lines.
func (s *Screen) PlainText() []byte {
	var plain, text []byte
	for rest := s.StyledText(); len(rest) > 0; {
		before, style, _ := bytes.Cut(rest, []byte{Escape})
		plain = append(plain, before...)
		_, rest, _ = bytes.Cut(style, []byte{'m'})
	}
	for line := range bytes.Lines(bytes.TrimRight(plain, " \r\n")) {
		text = append(text, bytes.TrimRight(line, " \r\n")...)
		text = append(text, '\n')
	}
	return text
}

func (s *Screen) scrollbackText() []byte {
	s.scrollback.trim()
	return slices.Clone(s.scrollback.text)
}

// rowsWithTextOrCursor returns the number of rows down to the last one with text or with the cursor.
func (g *grid) rowsWithTextOrCursor() int { return max(g.usedRows(), g.cursor.row+1) }

// appendRows appends the rows from `from` up to `to`. The last one gets no line ending.
func (s *Screen) appendRows(out []byte, g *grid, from, to int) []byte {
	for i := from; i < to; i++ {
		out = appendCells(out, g.rows[i].cells)
		if i+1 < to && !s.wrapsToNextRow(g, i) {
			out = append(out, newline...)
		}
	}
	return out
}

// render prints the first mainRows of the main screen, and then the alternate screen if it is in use. The scrolling region
// is valid only if the first row ends up at the top of the window.
func (s *Screen) render(mainRows int, withRegion bool) []byte {
	out := s.appendRows(s.scrollbackText(), &s.main, 0, mainRows)
	last := position{mainRows - 1, len(s.main.rows[mainRows-1].cells)}
	out = s.appendCursorRestore(out, &s.main, last)
	out = append(out, s.tracker.Modes.ApplySequences()...)
	if s.tracker.Modes.UsesAlternateScreen() {
		for i, r := range s.alternate.rows {
			out = appendCells(fmt.Appendf(out, "\x1b[%dH", i+1), r.cells)
		}
		out = s.appendCursorRestore(append(out, '\r'), &s.alternate, position{row: s.rows - 1})
	}

	if hasRegion := s.scrollTop > 0 || s.scrollBottom < s.rows-1; hasRegion && withRegion {
		cursor := s.activeGrid().cursor
		out = fmt.Appendf(out, "\x1b[%d;%dr\x1b[%dH", s.scrollTop+1, s.scrollBottom+1, cursor.row+1)
		out = s.appendColumnMove(out, s.activeGrid(), cursor)
	}

	if s.currentStyle != (style{}) {
		out = s.currentStyle.appendSGR(out)
	}
	if s.lineDrawing {
		out = append(out, "\x1b(0"...)
	}
	if title := s.tracker.Title; title != "" && !strings.ContainsFunc(title, unicode.IsControl) {
		out = append(out, "\x1b]2;"+title+"\a"...)
	}

	return out
}

// appendCursorRestore restores the saved cursor and the cursor, starting from the end of the last printed row.
func (s *Screen) appendCursorRestore(out []byte, g *grid, at position) []byte {
	if g.hasSavedCursor && g.savedCursor.row <= at.row {
		out = append(s.appendMove(out, g, at, g.savedCursor), "\x1b7"...)
		at = g.savedCursor
	}
	return s.appendMove(out, g, at, g.cursor)
}

// appendMove uses only relative movements, because the rows can be anywhere in the window.
func (s *Screen) appendMove(out []byte, g *grid, from, to position) []byte {
	switch {
	case from == to:
		return out
	case to.row < from.row:
		out = fmt.Appendf(out, "\x1b[%dA", from.row-to.row)
	case to.row > from.row:
		out = fmt.Appendf(out, "\x1b[%dB", to.row-from.row)
	}
	return s.appendColumnMove(out, g, to)
}

// appendColumnMove moves the cursor within its row. Only printing the last character again leads past the last column.
func (s *Screen) appendColumnMove(out []byte, g *grid, to position) []byte {
	r := &g.rows[to.row]
	if to.col == s.cols && len(r.cells) == s.cols {
		start := r.charStart(s.cols - 1)
		return appendCells(fmt.Appendf(out, "\x1b[%dG", start+1), r.cells[start:])
	}
	return fmt.Appendf(out, "\x1b[%dG", to.col+1)
}

// Resize changes the size of the window. Lines on the main screen wrap at the new width, and the alternate screen is
// cropped. A size of 0 is ignored.
func (s *Screen) Resize(rows, cols int) {
	if rows == 0 || cols == 0 {
		return
	}

	next := NewScreen(rows, cols)
	if next.rows == s.rows && next.cols == s.cols {
		return
	}

	s.rewrapInto(next)
	for i, r := range s.alternate.rows[:min(s.rows, next.rows)] {
		r.eraseFrom(next.cols)
		next.alternate.rows[i] = r
	}

	next.alternate.cursor = position{min(s.alternate.cursor.row, next.rows-1), min(s.alternate.cursor.col, next.cols-1)}
	s.main, s.alternate = next.main, next.alternate
	s.rows, s.cols = next.rows, next.cols
	s.scrollTop, s.scrollBottom = next.scrollTop, next.scrollBottom
}

// rewrapInto prints the main screen on an empty screen of another size. The last lines of the scrollback come first, because
// a larger window shows them again.
func (s *Screen) rewrapInto(next *Screen) {
	g := &s.main
	hadScrollback := len(s.scrollback.text) > 0
	kept := s.scrollback.offsetOfLastLines(next.rows)
	next.FeedOutput(s.scrollback.text[kept:])

	reached := g.rowsWithTextOrCursor()
	cursorRow := g.rows[g.cursor.row]
	split := min(g.cursor.col, len(cursorRow.cells))
	if split < len(cursorRow.cells) {
		split = cursorRow.charStart(split)
	}
	text := s.appendRows(nil, g, 0, reached)
	after := len(s.appendRows(nil, g, g.cursor.row, reached))
	next.FeedOutput(appendCells(slices.Clone(text[:len(text)-after]), cursorRow.cells[:split]))
	cursor := next.main.cursor
	cursor.col = min(cursor.col+g.cursor.col-split, next.cols)
	scrolled := next.scrollback.rowsAdded

	next.FeedOutput(appendCells(nil, cursorRow.cells[split:]))
	next.FeedOutput(text[len(text)-after+len(appendCells(nil, cursorRow.cells)):])
	if hadScrollback { // keep the empty rows of a cleared screen
		empty := s.rows - reached - max(s.rows-next.rows, 0)
		next.FeedOutput([]byte(strings.Repeat("\n", max(empty, 0))))
	}
	cursor.row = max(cursor.row-(next.scrollback.rowsAdded-scrolled), 0)
	next.main.cursor = cursor
	s.scrollback.text = append(s.scrollback.text[:kept], next.scrollback.text...)
	s.scrollback.truncated = s.scrollback.truncated || next.scrollback.truncated
}
