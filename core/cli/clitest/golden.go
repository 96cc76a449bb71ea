package clitest

import (
	"strings"
	"testing"
	"unicode/utf8"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/cli/support/termtable"
)

// Golden compares a text with the file testdata/NAME.golden.
func Golden(t *testing.T, name, got string) {
	t.Helper()
	golden.Text(t, name, got)
}

// GoldenTable compares a table with a golden file. It prints the table 80 columns wide, then with colors, then 200
// columns wide.
func GoldenTable(t *testing.T, name string, g *termtable.Grid) {
	t.Helper()
	var plain, colored, wide strings.Builder
	for _, s := range []termtable.Screen{{W: &plain, Width: 80}, {W: &colored, Width: 80, Color: true}, {W: &wide, Width: 200}} {
		if err := g.Write(s); err != nil {
			t.Fatal(err)
		}
	}

	for l := range strings.SplitSeq(plain.String(), "\n") {
		if n := utf8.RuneCountInString(l); n > 80 || strings.HasSuffix(l, " ") {
			t.Errorf("%s: a line of %d characters: %q", name, n, l)
		}
	}
	Golden(t, name, plain.String()+"\n"+strings.ReplaceAll(colored.String(), "\x1b", "ESC")+"\n"+wide.String())
}
