package ansi

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
)

const tabWidth = 8

// scanControlByte reads a control character, or a byte of an escape sequence.
func (s *Screen) scanControlByte(b byte) {
	before := s.tracker.state
	wasAlternate := s.tracker.Modes.UsesAlternateScreen()
	s.tracker.scanByte(b)

	switch {
	case !s.tracker.InSequence():
		s.pendingSequenceBytes = 0
	case b == Escape:
		s.pendingSequenceBytes = 1
	default:
		s.pendingSequenceBytes++
	}

	switch {
	case before == inOSC, before == inControlString:
	case b < ' ':
		s.execControlChar(b)
	case s.tracker.InSequence(), len(s.tracker.sequence) >= maxSequenceBytes:
	case before == afterEscape:
		s.execEscape(string(s.tracker.sequence), b)
	case s.tracker.Modes.UsesAlternateScreen() && !wasAlternate:
		s.alternate = grid{rows: make([]row, s.rows), cursor: s.main.cursor}
	case !bytes.ContainsFunc(s.tracker.sequence, isNonParameterByte):
		s.execCSI(string(s.tracker.sequence), b)
	}
}

// isNonParameterByte matches the bytes that make a control sequence private, or select a function that moves no text.
func isNonParameterByte(c rune) bool { return c < '0' || c > ';' }

func (s *Screen) execControlChar(b byte) {
	cursor := &s.activeGrid().cursor
	switch b {
	case '\r':
		cursor.col = 0
	case '\n', '\v', '\f':
		s.lineFeed()
		if s.LineFeedImpliesReturn {
			cursor.col = 0
		}
	case '\b':
		cursor.col = max(cursor.col-1, 0)
	case '\t':
		next := min(cursor.col-cursor.col%tabWidth+tabWidth, s.cols-1)
		cursor.col = max(cursor.col, next)
	}
}

// execEscape executes an escape sequence other than a control sequence or a string.
func (s *Screen) execEscape(intermediate string, final byte) {
	g := s.activeGrid()
	switch {
	case intermediate == "(":
		s.lineDrawing = final == '0'
	case intermediate != "":
	case final == '7':
		s.execCSI("", 's')
	case final == '8':
		s.execCSI("", 'u')
	case final == 'D':
		s.lineFeed()
	case final == 'E':
		s.lineFeed()
		g.cursor.col = 0
	case final == 'M' && g.cursor.row == s.scrollTop:
		insertRows(g.rows[s.scrollTop:s.scrollBottom+1], 1)
	case final == 'M':
		g.cursor.row = max(g.cursor.row-1, 0)
	case final == 'c':
		s.execCSI("", 'r')
		s.eraseScreen()
		s.currentStyle = style{}
		s.lineDrawing = false
	}
}

// execCSI executes a control sequence.
func (s *Screen) execCSI(parameters string, final byte) {
	if final == 'm' {
		s.currentStyle.applySGR(parameters)
		return
	}

	g := s.activeGrid()
	firstText, rest, _ := strings.Cut(parameters, ";")
	first, second := parseParameter(firstText), parseParameter(nthField(rest, ";", 0))
	count := max(first, 1)
	switch final {
	case 'A':
		s.moveCursorRows(-count, g.cursor.col)
	case 'B', 'e':
		s.moveCursorRows(count, g.cursor.col)
	case 'E':
		s.moveCursorRows(count, 0)
	case 'F':
		s.moveCursorRows(-count, 0)
	case 'C', 'a':
		s.moveCursorTo(g.cursor.row, g.cursor.col+count)
	case 'D':
		s.moveCursorTo(g.cursor.row, g.cursor.col-count)
	case 'G', '`':
		s.moveCursorTo(g.cursor.row, count-1)
	case 'd':
		s.moveCursorTo(count-1, g.cursor.col)
	case 'H', 'f':
		s.moveCursorTo(count-1, second-1)
	case 's':
		g.savedCursor = position{g.cursor.row, min(g.cursor.col, s.cols-1)}
		g.hasSavedCursor = true
	case 'u':
		s.moveCursorTo(g.savedCursor.row, g.savedCursor.col)
	case 'r':
		s.setScrollRegion(count-1, min(cmp.Or(second, s.rows), s.rows)-1)
	case 'J':
		s.eraseInScreen(first)
	case 'K':
		s.eraseInRow(first)
	default:
		s.execEditCSI(final, count)
	}
}

// execEditCSI executes a control sequence that inserts or deletes `count` rows or cells.
func (s *Screen) execEditCSI(final byte, count int) {
	g := s.activeGrid()
	r := &g.rows[g.cursor.row]
	col := g.cursor.col

	inRegion := g.cursor.row >= s.scrollTop && g.cursor.row <= s.scrollBottom
	switch {
	case final == 'S':
		s.scrollUp(count)
	case final == 'T':
		insertRows(g.rows[s.scrollTop:s.scrollBottom+1], count)
	case final == 'L' && inRegion:
		insertRows(g.rows[g.cursor.row:s.scrollBottom+1], count)
	case final == 'M' && inRegion:
		deleteRows(g.rows[g.cursor.row:s.scrollBottom+1], count)
	case final == 'b' && s.lastChar != 0:
		for range min(count, s.cols-col) {
			s.print(s.lastChar)
		}
	case col >= len(r.cells):
	case final == 'X':
		r.erase(col, count)
	case final == 'P':
		end := min(col+count, len(r.cells))
		r.cellsToOverwrite(col, end-col)
		r.cells = slices.Delete(r.cells, col, end)
	case final == '@':
		r.eraseWideChar(col)
		r.cells = slices.Insert(r.cells, col, slices.Repeat([]cell{blank}, min(count, s.cols))...)
		r.eraseWideChar(s.cols)
		r.cells = r.cells[:min(len(r.cells), s.cols)]
	}
}

func (s *Screen) moveCursorTo(row, col int) {
	s.activeGrid().cursor = position{clamp(row, 0, s.rows-1), clamp(col, 0, s.cols-1)}
}

// moveCursorRows moves the cursor up or down, but not out of the scrolling region.
func (s *Screen) moveCursorRows(by, col int) {
	from := s.activeGrid().cursor.row
	to := from + by
	if from >= s.scrollTop {
		to = max(to, s.scrollTop)
	}
	if from <= s.scrollBottom {
		to = min(to, s.scrollBottom)
	}
	s.moveCursorTo(to, col)
}

func (s *Screen) setScrollRegion(top, bottom int) {
	if top < bottom {
		s.scrollTop, s.scrollBottom = top, bottom
		s.moveCursorTo(0, 0)
	}
}

// Parameters of the two erase commands.
const (
	eraseAfterCursor = iota
	eraseBeforeCursor
	eraseAll
	eraseScrollback
)

func (s *Screen) eraseInRow(part int) {
	g := s.activeGrid()
	r := &g.rows[g.cursor.row]
	switch {
	case part == eraseAfterCursor && g.cursor.col < s.cols:
		r.eraseFrom(g.cursor.col)
	case part == eraseBeforeCursor:
		r.erase(0, g.cursor.col+1)
	case part == eraseAll:
		r.eraseFrom(0)
	}
}

func (s *Screen) eraseInScreen(part int) {
	g := s.activeGrid()
	switch {
	case part == eraseAll, part == eraseAfterCursor && g.cursor == position{}:
		s.eraseScreen()
	case part == eraseAfterCursor:
		s.eraseInRow(part)
		deleteRows(g.rows[g.cursor.row+1:], s.rows)
	case part == eraseBeforeCursor:
		s.eraseInRow(part)
		deleteRows(g.rows[:g.cursor.row], s.rows)
	case part == eraseScrollback:
		s.scrollback = scrollback{truncated: s.scrollback.truncated}
	}
}

// eraseScreen clears all rows. The text of the main screen stays in the scrollback.
func (s *Screen) eraseScreen() {
	g := s.activeGrid()
	if g == &s.main {
		s.copyToScrollback(g.usedRows())
	}
	for i := range g.rows {
		g.rows[i].eraseFrom(0)
	}
}

// usedRows returns the number of rows down to the last one with text.
func (g *grid) usedRows() int {
	n := len(g.rows)
	for n > 0 && len(g.rows[n-1].cells) == 0 {
		n--
	}
	return n
}
