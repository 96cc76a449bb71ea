package ansi

import (
	"slices"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/width"
)

// A Screen clamps the window to these sizes, which bound its memory.
const (
	minSize = 2
	maxRows = 500
	maxCols = 1000
)

// Screen emulates a terminal well enough to tell which text is left after a program has erased and redrawn its output.
// Where terminals differ, it behaves like tmux. It ignores images, links and tab stops, and answers no queries.
//
// The invariant: the result does not depend on how the output is split into writes, and a new Screen of the same size
// that is given the output of RenderFullWindow continues like the original. A Screen is not safe for concurrent use.
type Screen struct {
	// LineFeedImpliesReturn makes a line feed also return the cursor, for output that was not written to a terminal.
	LineFeedImpliesReturn bool

	tracker                 Tracker
	rows, cols              int
	main, alternate         grid
	scrollTop, scrollBottom int // the first and last row of the scrolling region
	currentStyle            style
	lineDrawing             bool   // the DEC graphics character set is selected
	lastChar                rune   // for the "repeat" command
	partialChar             []byte // the start of a UTF-8 sequence
	pendingSequenceBytes    int    // how many bytes of the current escape sequence have been read
	scrollback              scrollback
}

// grid is the main screen or the alternate screen.
type grid struct {
	rows           []row
	cursor         position // col equals the width after a character is printed in the last column
	savedCursor    position
	hasSavedCursor bool
}

type position struct{ row, col int }

type row struct {
	cells   []cell // ends at the last cell that was written
	wrapped bool   // the text ran over into the next row
}

type cell struct {
	char           rune // 0 in the second cell of a wide character
	combiningMarks [2]rune
	style          style
}

var blank = cell{char: ' '}

// NewScreen returns an empty screen. A size of 0 selects 24 rows or 80 columns.
func NewScreen(rows, cols int) *Screen {
	if rows == 0 || cols == 0 {
		rows, cols = 24, 80
	}
	s := &Screen{rows: clamp(rows, minSize, maxRows), cols: clamp(cols, minSize, maxCols)}
	s.scrollBottom = s.rows - 1
	s.main.rows = make([]row, s.rows)
	s.alternate.rows = make([]row, s.rows)
	return s
}

func clamp(n, low, high int) int { return min(max(n, low), high) }

// Size returns the size of the window.
func (s *Screen) Size() (rows, cols int) { return s.rows, s.cols }

// Cursor returns the cursor's position, counted from 1.
func (s *Screen) Cursor() (row, col int) {
	cursor := s.activeGrid().cursor
	return cursor.row + 1, min(cursor.col+1, s.cols)
}

// IncompleteTailLen returns how many of the last bytes belong to an incomplete character or escape sequence.
func (s *Screen) IncompleteTailLen() int { return len(s.partialChar) + s.pendingSequenceBytes }

func (s *Screen) activeGrid() *grid {
	if s.tracker.Modes.UsesAlternateScreen() {
		return &s.alternate
	}
	return &s.main
}

// FeedOutput reads the next piece of output.
func (s *Screen) FeedOutput(output []byte) {
	for len(output) > 0 {
		b := output[0]
		read := 1
		switch {
		case len(s.partialChar) > 0 && utf8.RuneStart(b):
			s.partialChar = s.partialChar[:0]
			read = 0
		case s.tracker.InSequence() || b < ' ':
			s.scanControlByte(b)
		case b >= utf8.RuneSelf:
			s.scanUTF8(b)
		case b == del:
		case s.lineDrawing && b >= '`':
			s.print(lineDrawingChars[b-'`'])
		default:
			read = s.printASCII(output)
		}

		output = output[read:]
	}
}

var lineDrawingChars = []rune("◆▒␉␌␍␊°±␤␋┘┐┌└┼⎺⎻─⎼⎽├┤┴┬│≤≥π≠£·")

func (s *Screen) scanUTF8(b byte) {
	s.partialChar = append(s.partialChar, b)
	if !utf8.FullRune(s.partialChar) {
		return
	}
	char, size := utf8.DecodeRune(s.partialChar)
	s.partialChar = s.partialChar[:0]
	if size > 1 && !unicode.IsControl(char) {
		s.print(char)
	}
}

// printASCII prints as many leading ASCII characters as fit in the row, and returns their number.
func (s *Screen) printASCII(output []byte) int {
	g := s.activeGrid()
	n := 0
	for limit := min(s.cols-g.cursor.col, len(output)); n < limit && isPrintableASCII(output[n]); {
		n++
	}

	if n == 0 {
		s.print(rune(output[0]))
		return 1
	}

	cells := g.rows[g.cursor.row].cellsToOverwrite(g.cursor.col, n)
	for i, b := range output[:n] {
		cells[i] = cell{char: rune(b), style: s.currentStyle}
	}

	g.cursor.col += n
	s.lastChar = rune(output[n-1])
	return n
}

func isPrintableASCII(b byte) bool { return b >= ' ' && b < del }

func (s *Screen) print(char rune) {
	g := s.activeGrid()
	size := runeWidth(char)
	if size == 0 {
		g.rows[g.cursor.row].addCombiningMark(g.cursor.col, char)
		return
	}

	if g.cursor.col+size > s.cols {
		g.cursor.col = s.cols - size
		if s.tracker.Modes.autoWraps() {
			g.rows[g.cursor.row].wrapped = true
			s.lineFeed()
			g.cursor.col = 0
		}
	}

	cells := g.rows[g.cursor.row].cellsToOverwrite(g.cursor.col, size)
	clear(cells)
	cells[0] = cell{char: char, style: s.currentStyle}
	g.cursor.col += size
	s.lastChar = char
}

// runeWidth returns how many columns a character takes.
func runeWidth(char rune) int {
	const firstCombining, firstBoxDrawing, lastBoxDrawing = 0x300, 0x2500, 0x259f
	switch {
	case char < firstCombining, char >= firstBoxDrawing && char <= lastBoxDrawing:
		return 1
	case unicode.In(char, unicode.Mn, unicode.Me, unicode.Cf):
		return 0
	}
	if kind := width.LookupRune(char).Kind(); kind == width.EastAsianWide || kind == width.EastAsianFullwidth {
		return 2
	}
	return 1
}

// cellsToOverwrite returns n cells from col on, which the caller must fill.
func (r *row) cellsToOverwrite(col, n int) []cell {
	r.eraseWideChar(col)
	r.eraseWideChar(col + n)
	for len(r.cells) < col {
		r.cells = append(r.cells, blank)
	}
	if missing := col + n - len(r.cells); missing > 0 {
		r.cells = slices.Grow(r.cells, missing)[:col+n]
	}
	return r.cells[col : col+n]
}

// eraseWideChar erases a wide character whose second half is in col.
func (r *row) eraseWideChar(col int) {
	if col < len(r.cells) && r.cells[col].char == 0 {
		r.cells[col-1] = blank
		r.cells[col] = blank
	}
}

// addCombiningMark attaches a combining character to the character before col.
func (r *row) addCombiningMark(col int, mark rune) {
	if col == 0 || col > len(r.cells) {
		return
	}
	marks := &r.cells[r.charStart(col-1)].combiningMarks
	if free := slices.Index(marks[:], 0); free >= 0 {
		marks[free] = mark
	}
}

// charStart returns the column in which the character that covers col begins.
func (r *row) charStart(col int) int {
	if r.cells[col].char == 0 {
		return col - 1
	}
	return col
}

// eraseFrom erases the row from col on.
func (r *row) eraseFrom(col int) {
	r.eraseWideChar(col)
	r.cells = r.cells[:min(col, len(r.cells))]
	r.wrapped = false
}

// erase blanks n cells from col on.
func (r *row) erase(col, n int) {
	if col+n >= len(r.cells) {
		r.eraseFrom(col)
		return
	}
	cells := r.cellsToOverwrite(col, n)
	for i := range cells {
		cells[i] = blank
	}
}

func (s *Screen) lineFeed() {
	g := s.activeGrid()
	if g.cursor.row == s.scrollBottom {
		s.scrollUp(1)
	} else if g.cursor.row < s.rows-1 {
		g.cursor.row++
	}
}

// scrollUp moves the scrolling region up. Rows that leave the top of the main screen enter the scrollback.
func (s *Screen) scrollUp(n int) {
	g := s.activeGrid()
	n = min(n, s.scrollBottom-s.scrollTop+1)
	if s.scrollTop == 0 && g == &s.main {
		s.copyToScrollback(n)
	}
	deleteRows(g.rows[s.scrollTop:s.scrollBottom+1], n)
}

// copyToScrollback copies the first n rows of the main screen to the scrollback.
func (s *Screen) copyToScrollback(n int) {
	for i := range n {
		s.scrollback.add(s.main.rows[i].cells, s.wrapsToNextRow(&s.main, i))
	}
}

// wrapsToNextRow reports whether row i and the next row are one line.
func (s *Screen) wrapsToNextRow(g *grid, i int) bool {
	if !g.rows[i].wrapped || i+1 == len(g.rows) {
		return false
	}
	free := s.cols - len(g.rows[i].cells)
	next := g.rows[i+1].cells
	return len(next) > 0 && runeWidth(next[0].char) > free
}

// deleteRows removes the first n rows, and adds empty ones at the end.
func deleteRows(rows []row, n int) {
	for range min(n, len(rows)) {
		reused := rows[0].cells[:0]
		copy(rows, rows[1:])
		rows[len(rows)-1] = row{cells: reused}
	}
}

// insertRows adds n empty rows at the start, and removes as many at the end.
func insertRows(rows []row, n int) {
	for range min(n, len(rows)) {
		reused := rows[len(rows)-1].cells[:0]
		copy(rows[1:], rows)
		rows[0] = row{cells: reused}
	}
}
