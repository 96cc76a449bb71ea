package cli_test

import (
	"context"
	"math"
	"os"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/cli/planecmd"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/wire"
)

func TestLongListIsSortedThroughFile(t *testing.T) {
	s := &planecmd.ListSorter{Lv: planecmd.ListView{Key: planecmd.SortKeys["cpus"]}, Dir: t.TempDir()}
	defer s.Close()
	const n = 100
	for i := range n {
		if err := s.Add(&wire.Machine{Owner: strings.Repeat("x", planecmd.SortInMemory/40), Capacity: &wire.Capacity{CPUs: i * 37 % n}}); err != nil {
			t.Fatal(err)
		}
	}
	count, last := 0, math.MaxInt
	err := s.Each(func(m *wire.Machine, _ int) error {
		if m.Capacity.CPUs >= last {
			t.Errorf("%d follows %d", m.Capacity.CPUs, last)
		}
		count, last = count+1, m.Capacity.CPUs
		return nil
	})
	if files, _ := os.ReadDir(s.Dir); err != nil || count != n || s.Written == 0 || len(files) > 0 {
		t.Error(err, count, s.Written, files)
	}
}

func TestOverviewFitsInTenLines(t *testing.T) {
	some := []wire.MachinePlace{{Name: strings.Repeat("x", 63), ID: idWeb}}
	rows := planecmd.Concerns(wire.Overview{Machines: wire.MachineCounts{All: 9, Silent: 2, Blocked: 2, Clones: 2, Never: 2}, Silent: some, Blocked: some, Clones: some, Never: some,
		FailedOrders: 1, Stragglers: map[string]int{wire.MaterialURL: 1, wire.MaterialTrust: 1}, GateRefused: &wire.GateRefused{}, CannotWrite: true})
	// The overview prints one line before the rows and one after, so eight rows make ten lines.
	if len(rows) != 8 {
		t.Error(rows)
	}
}

// A plane that was taken over can send rows of a megabyte.
func TestHugeRowsAreNeitherHeldNorAlignedTo(t *testing.T) {
	huge := strings.Repeat("x", 100_000)
	rows := [][]string{{huge, "last"}}
	for range 100 {
		rows = append(rows, []string{"a", "b"})
	}
	var out strings.Builder
	run := func(_ context.Context, c *command.Call) error {
		l := view.NewLongList(c, func(rows [][]string) *view.Grid {
			g := &view.Grid{Head: []string{"A", "B"}}
			for _, r := range rows {
				g.Add(view.Words(r...)...)
			}
			return g
		})
		if err := l.Add(&rows[0], view.TableMemory); err != nil || !strings.HasSuffix(out.String(), huge+"  last\n") {
			t.Errorf("the huge row is not printed at once: %v", err)
		}
		for i := range rows[1:] {
			l.Add(&rows[1+i], 1)
		}
		l.End(nil, "")
		return c.Stdout.Columns(rows)
	}
	app := &command.App{Name: "fleet", Commands: []*command.Command{{Name: "ls", Run: run}}}
	if exit := app.Main([]string{"fleet", "ls"}, command.IO{Stdout: &out, Stderr: &out}); exit != 0 || out.Len() > 3*len(huge) {
		t.Errorf("exit %d after %d bytes", exit, out.Len())
	}
}

func TestSortByAgePutsOldestCheckFirst(t *testing.T) {
	at := func(s int64) *wire.Time { return &wire.Time{Time: time.Unix(s, 0)} }
	list := []wire.Machine{{Name: "a"}, {Name: "b", LastCheck: at(2)}, {Name: "c", LastCheck: at(1)}}
	planecmd.ListView{Key: planecmd.SortKeys["age"]}.Sort(list)
	if got := list[0].Name + list[1].Name + list[2].Name; got != "cba" {
		t.Errorf("got the order %s, want cba", got)
	}
}
