package cli

import (
	"io"
	"math"
	"strings"
	"unicode/utf8"

	"fleet.example/fleet/core/command"
)

// screen describes where a table is printed: the stream, its width, and whether it supports color.
type screen struct {
	w      io.Writer
	width  int
	colour bool
}

// tableWidth is the minimum screen width that tables are laid out for. On a narrower terminal, the lines wrap.
const tableWidth = 80

// anyWidth is the width limit when the output is not a terminal. Cells are then never truncated, so that grep
// finds every word.
const anyWidth = math.MaxInt

func screenOf(c *command.Call) screen {
	out := c.Stdout.Raw() // grid.add escapes control characters in the cells
	width := command.TerminalWidth(out)
	if width == 0 {
		return screen{w: out, width: anyWidth}
	}
	return screen{w: out, width: max(width, tableWidth), colour: c.Getenv("NO_COLOR") == "" && c.Getenv("TERM") != "dumb"}
}

// shade is the color of a word on a terminal.
type shade int

const (
	plain shade = iota
	good
	warning
	bad
)

var colours = map[shade]string{good: "\x1b[32m", warning: "\x1b[33m", bad: "\x1b[31m"}

// cell is one field of a grid.
type cell struct {
	text  string
	shade shade
}

func (s screen) paint(text string, sh shade) string {
	if !s.colour || sh == plain {
		return text
	}
	return colours[sh] + text + "\x1b[0m"
}

// grid is a table. "flex" lists the columns that may be truncated. If the table is wider than the screen, the
// widest of these columns is truncated first.
type grid struct {
	head []string
	flex []int
	rows [][]cell
	// If this grid continues a table that is already printed, "above" holds that table's column widths, and
	// the header is omitted.
	above []int
}

// follow makes t continue an already printed table, with the same column widths and no header. It does nothing
// if `previous` is nil or has fewer columns than t.
func (t *grid) follow(previous *grid) {
	if previous != nil && len(previous.head) >= len(t.head) {
		t.head, t.above = previous.head, previous.widths(anyWidth)
	}
}

// add adds a row, and makes the text of its cells safe to print.
func (t *grid) add(cells ...cell) {
	for i := range cells {
		cells[i].text = clean(cells[i].text)
	}
	t.rows = append(t.rows, cells)
}

// words converts strings to uncolored cells.
func words(texts ...string) []cell {
	out := make([]cell, len(texts))
	for i, s := range texts {
		out[i].text = s
	}
	return out
}

const gap = 2

func (t *grid) widths(limit int) []int {
	widths := make([]int, len(t.head))
	total := gap * (len(t.head) - 1)
	copy(widths, t.above)
	for i, h := range t.head {
		widths[i] = max(widths[i], len(h))
		for _, r := range t.rows {
			if i < len(r) {
				widths[i] = max(widths[i], utf8.RuneCountInString(r[i].text))
			}
		}
		total += widths[i]
	}
	for total > limit {
		widest := -1
		for _, i := range t.flex {
			if widths[i] > len(t.head[i]) && (widest < 0 || widths[i] > widths[widest]) {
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

func (t *grid) write(s screen) error {
	widths := t.widths(s.width)
	var b strings.Builder
	line := func(cells []cell) {
		at := 0 // the cursor position; padding is deferred to avoid trailing spaces
		want := 0
		for i, c := range cells {
			text := fit(c.text, widths[i])
			if text != "" {
				if i > 0 {
					want = max(want, at+gap)
				}
				b.WriteString(strings.Repeat(" ", want-at))
				b.WriteString(s.paint(text, c.shade))
				at = want + utf8.RuneCountInString(text)
			}
			want += min(widths[i], command.MaxColumn) + gap
		}
		b.WriteByte('\n')
	}
	if t.above == nil {
		line(words(t.head...))
	}
	for _, r := range t.rows {
		line(r)
	}
	_, err := io.WriteString(s.w, b.String())
	return err
}
