package termtable

import (
	"strings"
	"testing"
)

func TestRedrawnTableFitsOnScreen(t *testing.T) {
	g := Grid{Header: []string{"N"}}
	for _, row := range []string{"a", "b", "c", "d"} {
		g.Add(PlainCells(row)...)
	}

	const whole = "N\na\nb\nc\nd\n"
	for height, want := range map[int]string{0: whole, 6: whole, 5: "N\na\nb\nand 2 more\n"} {
		var out strings.Builder
		err := writeFittingRows(Screen{W: &out, Width: unlimitedWidth}, g, height)
		if err != nil || out.String() != want {
			t.Errorf("%d lines: %q, %v", height, out.String(), err)
		}
	}
}
