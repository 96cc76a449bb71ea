package machine

import (
	"context"
	"math"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestLongListIsSortedThroughFile(t *testing.T) {
	s := &listSorter{key: sortKeys["cpus"], tempDir: t.TempDir()}
	defer s.close()

	const n = 100
	for i := range n {
		if err := s.add(&wire.Machine{Owner: strings.Repeat("x", maxSortMemory/40), Capacity: &wire.Capacity{CPUs: i * 37 % n}}); err != nil {
			t.Fatal(err)
		}
	}

	count, last := 0, math.MaxInt
	err := s.eachSorted(func(m *wire.Machine, _ int) error {
		if m.Capacity.CPUs >= last {
			t.Errorf("%d follows %d", m.Capacity.CPUs, last)
		}
		count, last = count+1, m.Capacity.CPUs
		return nil
	})

	if files, _ := os.ReadDir(s.tempDir); err != nil || count != n || s.spillFileSize == 0 || len(files) > 0 {
		t.Errorf("eachSorted: got error %v, count %v, s.spillFileSize %v, files %v; want every machine, sorted through a file that is then removed",
			err, count, s.spillFileSize, files)
	}
}

func TestSortByAgePutsOldestCheckInFirst(t *testing.T) {
	at := func(s int64) *wire.Time { return &wire.Time{Time: time.Unix(s, 0)} }
	list := []wire.Machine{{Name: "a"}, {Name: "b", LastCheck: at(2)}, {Name: "c", LastCheck: at(1)}}
	listLayout{sortKey: sortKeys["age"]}.sort(list)
	if got := list[0].Name + list[1].Name + list[2].Name; got != "cba" {
		t.Errorf("got the order %s, want cba", got)
	}
}

func TestWatchPrintsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		steps := 0
		fetch := func(context.Context) (wire.Machines, error) {
			steps++
			list := clitest.Machines()
			switch steps {
			case 2: // only the age of the last check-in changed
				list[0].LastCheckAgeS = new(6.2)
			case 3:
				return wire.Machines{}, fault.New(fault.Unreachable, "plane_unreachable", "no plane")
			case 4:
				list[0].Presence = wire.Absent
				list = list[:2]
			case 5:
				cancel()
				list[0].Presence = wire.Absent
			}

			return wire.Machines{Machines: list}, nil
		}

		var out, errOut strings.Builder
		c := &command.Call{Stdout: command.NewText(&out), Stderr: command.NewText(&errOut), Getenv: func(string) string { return "" }}
		c.JSONLines = true

		err := watchMachines(ctx, c, listLayout{}, fetch)
		if fault.Of(err).ExitStatus != fault.Interrupted || !strings.Contains(errOut.String(), "no plane; trying again") {
			t.Errorf("watchMachines: got error %v, %q; want an interruption after a retry notice", err, errOut.String())
		}
		clitest.Golden(t, "watch-jsonl", out.String())
	})
}

func TestWatchAddsNoPlaneToRows(t *testing.T) { // R58
	layout := listLayout{columns: []column{{name: "fact.job", value: func(*wire.Machine) string { return "fleet ls" }}}}
	got := clitest.PrintedWithPlane(func(c *command.Call) error {
		c.Notef("fleet ls")
		return printChangedMachine(c, layout, wire.Machine{})
	})
	if want := "fleet --plane A ls\nfleet ls\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
