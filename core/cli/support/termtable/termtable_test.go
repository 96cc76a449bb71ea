package termtable_test

import (
	"context"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/text/printable"
)

// A plane that was taken over can send rows of a megabyte.
func TestHugeRowsAreNeitherHeldNorAlignedTo(t *testing.T) {
	huge := strings.Repeat("x", 100_000)
	rows := [][]string{{huge, "last"}}
	for range 100 {
		rows = append(rows, []string{"a", "b"})
	}

	var out strings.Builder
	run := func(_ context.Context, c *command.Call) error {
		l := termtable.NewLongList(c, func(rows [][]string) *termtable.Grid {
			g := &termtable.Grid{Header: []string{"A", "B"}}
			for _, r := range rows {
				g.Add(termtable.PlainCells(r...)...)
			}
			return g
		})

		if err := l.Add(&rows[0], termtable.MaxBufferedBytes); err != nil || !strings.HasSuffix(out.String(), huge+"  last\n") {
			t.Errorf("the huge row is not printed at once: %v", err)
		}

		for i := range rows[1:] {
			l.Add(&rows[1+i], 1)
		}

		l.Finish(nil, "")
		return c.Stdout.Columns(rows)
	}

	app := &command.App{Name: "fleet", Commands: []*command.Command{{Name: "ls", Run: run}}}
	if exit := app.Main([]string{"fleet", "ls"}, command.IO{Stdout: &out, Stderr: &out}); exit != 0 || out.Len() > 3*len(huge) {
		t.Errorf("exit %d after %d bytes", exit, out.Len())
	}
}

func FuzzCleanAndFit(f *testing.F) {
	f.Add("plain", 3)
	f.Add("\x1b[2J\x9b31m\u202e\u200b\xff", 4)
	f.Fuzz(func(t *testing.T, s string, n int) {
		if n < 1 || n > 1000 {
			return
		}

		got := printable.EscapeAndTruncate(s, n)
		if utf8.RuneCountInString(got) > n || !utf8.ValidString(got) {
			t.Errorf("EscapeAndTruncate: got %q, want valid UTF-8 within the width", got)
		}

		for _, r := range got {
			if unicode.IsControl(r) || unicode.Is(unicode.Cf, r) {
				t.Errorf("cleaned text: got %q, want no control or format characters", got)
			}
		}
	})
}

func TestTableThatIsTooWideContinuesBelow(t *testing.T) {
	g := &termtable.Grid{Header: []string{"NAME", "FIRST", "SECOND", "LABELS"}, SplitsWhenWide: true}
	g.Add(termtable.PlainCells("web", "one", "two", strings.Repeat("x", 40))...)
	var out strings.Builder
	g.Write(termtable.Screen{W: &out, Width: 20})
	if want := "NAME  FIRST  SECOND\nweb   one    two\n\nNAME  LABELS\nweb   xxxxxxxxxxxxx…\n"; out.String() != want {
		t.Errorf("got\n%s", out.String())
	}
}

func TestTableKeepsNames(t *testing.T) {
	for name, c := range map[string]struct {
		grid  termtable.Grid
		width int
		want  string
	}{
		"if a spare column can give way": {termtable.Grid{TruncatableColumns: []int{0}, TruncateFirst: []int{2}}, 28, "web-1000  0123456789  a lon…"},
		"if the rows wrap anyway":        {termtable.Grid{TruncatableColumns: []int{0, 2}}, 20, "web-1000  0123456789  a long note"},
	} {
		c.grid.Header = []string{"NAME", "KEY", "NOTE"}
		c.grid.Add(termtable.PlainCells("web-1000", "0123456789", "a long note")...)
		var out strings.Builder
		c.grid.Write(termtable.Screen{W: &out, Width: c.width})
		if !strings.HasSuffix(out.String(), "\n"+c.want+"\n") {
			t.Errorf("%s: got\n%s", name, out.String())
		}
	}
}

func TestNarrowTerminalOmitsOptionalColumnsInSequence(t *testing.T) {
	g := &termtable.Grid{Header: []string{"NAME", "KEY", "ROLE", "MAY"}, OptionalColumns: []int{1, 2}}
	g.Add(termtable.PlainCells("dana", "SHA256:abcdef", "owner", "all")...)
	for want, s := range map[string]termtable.Screen{
		"NAME KEY ROLE MAY": {Width: 10, ShowsAllColumns: true},
		"NAME ROLE MAY":     {Width: 20},
		"NAME MAY":          {Width: 10},
	} {
		var out strings.Builder
		s.W = &out
		if err := g.Write(s); err != nil {
			t.Fatal(err)
		}
		if head, _, _ := strings.Cut(out.String(), "\n"); strings.Join(strings.Fields(head), " ") != want {
			t.Errorf("got %q, want %q", head, want)
		}
	}
}
