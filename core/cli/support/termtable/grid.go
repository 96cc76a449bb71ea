package termtable

import (
	"io"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
)

// Screen describes where a table is printed: the stream, its width, and whether it supports color.
type Screen struct {
	W               io.Writer
	Width           int
	Color           bool
	NoHeader        bool
	ShowsAllColumns bool
}

// minTableWidth is the minimum screen width that tables are laid out for. On a narrower terminal, the lines wrap.
const minTableWidth = 80

// unlimitedWidth is the width limit when the output is not a terminal. Cells are then never truncated, so that grep
// finds every word.
const unlimitedWidth = math.MaxInt

// ScreenOf returns the screen of a command's standard output.
func ScreenOf(c *command.Call) Screen {
	out := c.Stdout.Raw() // Grid.Add escapes control characters in the cells
	width := command.TerminalWidth(out)
	if width == 0 {
		return Screen{W: out, NoHeader: c.NoHeader, Width: unlimitedWidth}
	}

	return Screen{
		W:               out,
		NoHeader:        c.NoHeader,
		ShowsAllColumns: cmdflags.GlobalsOf(c).Verbose,
		Width:           max(width, minTableWidth),
		Color:           c.Getenv("NO_COLOR") == "" && c.Getenv("TERM") != "dumb",
	}
}

// Shade is the color of a word on a terminal.
type Shade int

// Values of Shade.
const (
	Plain Shade = iota
	Good
	Warning
	Bad
)

var shadeEscapeCodes = map[Shade]string{Good: "\x1b[32m", Warning: "\x1b[33m", Bad: "\x1b[31m"}

// Cell is one field of a grid.
type Cell struct {
	Text  string
	Shade Shade
}

func (s Screen) colorize(text string, sh Shade) string {
	if !s.Color || sh == Plain {
		return text
	}
	return shadeEscapeCodes[sh] + text + "\x1b[0m"
}

// Grid is a table. TruncatableColumns lists the columns that may be truncated. If the table is wider than the screen, the
// widest of these columns is truncated first.
type Grid struct {
	Header             []string
	TruncatableColumns []int
	// TruncateFirst lists the columns that are truncated, down to their header, before any column of TruncatableColumns.
	TruncateFirst []int
	// OptionalColumns lists the columns that a terminal omits, in this sequence, until the table fits. With -v, it omits none.
	OptionalColumns []int
	Rows            [][]Cell
	// SplitsWhenWide moves the columns that do not fit the screen into further tables, which repeat the first column.
	SplitsWhenWide bool
	// If this grid continues a table that is already printed, previousWidths holds that table's column widths, and
	// the header is omitted.
	previousWidths []int
}

// ContinueFrom makes g continue an already printed table, with the same column widths and no header. It does nothing
// if `previous` is nil or has fewer columns than g.
func (g *Grid) ContinueFrom(previous *Grid) {
	if previous != nil && len(previous.Header) >= len(g.Header) {
		g.Header = previous.Header
		g.previousWidths = previous.columnWidths(unlimitedWidth)
	}
}

// Add adds a row, and makes the text of its cells safe to print.
func (g *Grid) Add(cells ...Cell) {
	for i := range cells {
		cells[i].Text = phrase.Sanitize(cells[i].Text)
	}
	g.Rows = append(g.Rows, cells)
}

// PlainCells converts strings to uncolored cells.
func PlainCells(texts ...string) []Cell {
	out := make([]Cell, len(texts))
	for i, s := range texts {
		out[i].Text = s
	}
	return out
}

const columnGap = 2

func (g *Grid) columnWidths(limit int) []int {
	widths := make([]int, len(g.Header))
	total := columnGap * (len(g.Header) - 1)
	copy(widths, g.previousWidths)

	for i, h := range g.Header {
		widths[i] = max(widths[i], len(h))
		for _, r := range g.Rows {
			if i < len(r) {
				widths[i] = max(widths[i], utf8.RuneCountInString(r[i].Text))
			}
		}
		total += widths[i]
	}

	for _, i := range g.TruncateFirst {
		cut := min(max(total-limit, 0), widths[i]-len(g.Header[i]))
		widths[i] -= cut
		total -= cut
	}

	for total > limit {
		widest := -1
		for _, i := range g.TruncatableColumns {
			isWidest := widest < 0 || widths[i] > widths[widest]
			if widths[i] > len(g.Header[i]) && isWidest {
				widest = i
			}
		}
		if widest < 0 {
			break
		}
		widths[widest]--
		total--
	}

	return widths
}

// layoutWidth returns the width to lay the table out for. If the rows would wrap even when fully truncated, it allows two
// lines per row, since truncating names would gain nothing.
func (g *Grid) layoutWidth(s Screen) int {
	if g.truncatedWidth(0) > s.Width {
		return 2 * s.Width
	}
	return s.Width
}

// truncatedWidth returns the width of the table after it is truncated towards the limit.
func (g *Grid) truncatedWidth(limit int) int {
	total := columnGap * (len(g.Header) - 1)
	for _, width := range g.columnWidths(limit) {
		total += width
	}
	return total
}

// withColumnRange returns a table with the first column and the columns from "from" up to "to".
func (g *Grid) withColumnRange(from, to int) *Grid {
	part := &Grid{Header: slices.Concat(g.Header[:1], g.Header[from:to]), TruncatableColumns: []int{0, to - from}}
	for _, row := range g.Rows {
		part.Rows = append(part.Rows, slices.Concat(row[:1], row[from:to]))
	}
	return part
}

// writeSplitIfWide prints as many tables as the screen's width needs. It reports false if one table is enough.
func (g *Grid) writeSplitIfWide(s Screen) (split bool, err error) {
	widths := g.columnWidths(unlimitedWidth)
	from, used := 1, widths[0]
	for i := 1; i < len(widths) && err == nil; i++ {
		if used+columnGap+widths[i] > s.Width && i > from {
			split = true
			err = g.withColumnRange(from, i).Write(s)
			io.WriteString(s.W, "\n")
			from, used = i, widths[0]
		}
		used += columnGap + widths[i]
	}
	if !split || err != nil {
		return split, err
	}

	return true, g.withColumnRange(from, len(widths)).Write(s)
}

// OmitsColumns reports whether Write leaves out a column.
func (g *Grid) OmitsColumns(s Screen) bool {
	return len(g.OptionalColumns) > 0 && !s.ShowsAllColumns && g.truncatedWidth(unlimitedWidth) > s.Width
}

// withoutColumn returns the table without one column.
func (g *Grid) withoutColumn(column int) *Grid {
	renumber := func(columns []int) (left []int) {
		for _, i := range columns {
			if i < column {
				left = append(left, i)
			} else if i > column {
				left = append(left, i-1)
			}
		}
		return left
	}

	rest := &Grid{Header: slices.Concat(g.Header[:column], g.Header[column+1:]), TruncatableColumns: renumber(g.TruncatableColumns),
		TruncateFirst: renumber(g.TruncateFirst), OptionalColumns: renumber(g.OptionalColumns)}
	for _, row := range g.Rows {
		rest.Rows = append(rest.Rows, slices.Concat(row[:column], row[column+1:]))
	}

	return rest
}

// Write prints the table with aligned columns.
func (g *Grid) Write(s Screen) error {
	if g.OmitsColumns(s) {
		return g.withoutColumn(g.OptionalColumns[0]).Write(s)
	}

	if g.SplitsWhenWide && s.Width != unlimitedWidth {
		if split, err := g.writeSplitIfWide(s); split || err != nil {
			return err
		}
	}

	widths := g.columnWidths(g.layoutWidth(s))
	var b strings.Builder
	writeRow := func(cells []Cell) {
		at := 0 // the cursor position; padding is deferred to avoid trailing spaces
		want := 0
		for i, c := range cells {
			text := printable.EscapeAndTruncate(c.Text, widths[i])
			if text != "" {
				if i > 0 {
					want = max(want, at+columnGap)
				}
				b.WriteString(strings.Repeat(" ", want-at))
				b.WriteString(s.colorize(text, c.Shade))
				at = want + utf8.RuneCountInString(text)
			}
			want += min(widths[i], command.MaxColumnWidth) + columnGap
		}

		b.WriteByte('\n')
	}

	if g.previousWidths == nil && !s.NoHeader {
		writeRow(PlainCells(g.Header...))
	}

	for _, r := range g.Rows {
		writeRow(r)
	}

	_, err := io.WriteString(s.W, b.String())
	return err
}

// ShadeOfState returns the color for a state.
func ShadeOfState(state string) Shade {
	switch state {
	case wire.Present, wire.LifecycleRunning, wire.Ready:
		return Good
	case wire.Absent:
		return Bad
	case wire.Blocked, wire.LifecycleStopped, wire.LifecycleUnknown:
		return Warning
	}
	return Plain
}
