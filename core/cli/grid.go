package cli

import (
	"io"
	"math"
	"strings"
	"unicode/utf8"

	"fleet.example/fleet/core/command"
)

// screen is the stream that a table is printed on, with its width and colors.
type screen struct {
	w      io.Writer
	width  int
	colour bool
}

// tableWidth is the smallest width of a table. On a narrower terminal, the lines wrap.
const tableWidth = 80

// anyWidth is the width of a table that is not printed on a terminal. Such a table is never
// shortened, so that grep finds every word.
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

// grid is a table. flex lists the columns that can be shortened. If the lines are longer than the
// screen, the widest of these columns is shortened first.
type grid struct {
	head []string
	flex []int
	rows [][]cell
	// above has the widths of the columns if the grid continues a printed table. It then has no head.
	above []int
}

// follow makes the grid continue a table, unless the grid has additional columns. previous can be nil.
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

// words returns cells without a color.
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

// write prints the grid.
func (t *grid) write(s screen) error {
	widths := t.widths(s.width)
	var b strings.Builder
	line := func(cells []cell) {
		at := 0 // the current column; spaces are written only before text
		want := 0
		for i, c := range cells {
			text := fit(c.text, widths[i])
			if text != "" {
				b.WriteString(strings.Repeat(" ", want-at))
				b.WriteString(s.paint(text, c.shade))
				at = want + utf8.RuneCountInString(text)
			}
			want += widths[i] + gap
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
