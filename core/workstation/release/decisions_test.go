package release

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
	"fleet.example/fleet/core/workstation/release/planner"
)

// notes records what a command tells the user.
type notes struct {
	batch.Printer
	strings.Builder
}

func (n *notes) Notef(format string, args ...any) { fmt.Fprintf(n, format+"\n", args...) }

// check expects exactly one note that contains the text, or no note for "".
func (n *notes) check(t *testing.T, name, want string) {
	t.Helper()
	if got := n.String(); strings.Count(got, "\n") != min(len(want), 1) || !strings.Contains(got, want) {
		t.Errorf("%s: the notes are %q, want %q", name, got, want)
	}
}

func snapshotOf(releases ...*history.Release) (*Snapshot, *notes) {
	printed := new(notes)
	return &Snapshot{client: &batch.Client{Finder: &batch.Finder{Progress: printed}}, releases: releases}, printed
}

func TestListRejectsUnknownReleaseOnlyIfNamed(t *testing.T) {
	lost := historytest.NewRelease()
	lost.Gaps = []history.Gap{{RevisionNumber: 1}}
	for name, c := range map[string]struct {
		release  *history.Release
		named    bool
		listed   int
		wantCode string
	}{
		"it exists":               {release: historytest.NewRelease("v1 good"), named: true, listed: 1},
		"it was never published":  {release: historytest.NewRelease(), named: true, wantCode: wire.CodeNotFound},
		"it was removed":          {release: historytest.NewRelease("v1 good", "- good"), named: true, wantCode: wire.CodeNotFound},
		"all are listed":          {release: historytest.NewRelease("v1 good", "- good")},
		"the depot lost it whole": {release: lost, named: true, listed: 1},
	} {
		s, _ := snapshotOf(c.release)
		s.openedByName = c.named
		list, err := s.List()
		if len(list) != c.listed || historytest.CodeOf(err) != c.wantCode {
			t.Errorf("%s: List returns %d releases and %v, want %d and the code %q", name, len(list), err, c.listed, c.wantCode)
		}
		if err := s.checkNamedExist(); historytest.CodeOf(err) != c.wantCode {
			t.Errorf("%s: a sync returns %v, want the code %q", name, err, c.wantCode)
		}
	}
}

func TestStepFailsUnlessOnlyEntriesAreWithheld(t *testing.T) {
	missed := func(codes ...string) (step SyncResult) {
		for _, code := range codes {
			step.MissedMachines = append(step.MissedMachines, planner.MissedMachine{Error: wire.ErrorDetail{Code: code}})
		}
		return step
	}

	for name, c := range map[string]struct {
		step SyncResult
		want bool
	}{
		"all machines got orders": {SyncResult{OrderedMachines: []string{"a"}}, false},
		"an entry is withheld":    {missed(orderspec.CodeWithheld), false},
		"an entry is missing too": {missed(orderspec.CodeWithheld, orderspec.CodeNoEntry), true},
		"the release has stopped": {SyncResult{Error: &wire.ErrorDetail{}}, true},
	} {
		if got := c.step.HasFailed(); got != c.want {
			t.Errorf("%s: HasFailed is %v, want %v", name, got, c.want)
		}
	}
}

func TestDryRunAssumesLabelsOnlyForItsMachines(t *testing.T) {
	for name, c := range map[string]struct {
		change *wire.LabelRequest
		want   string
	}{
		"no change":       {nil, "map[role:kiosk site:north]"},
		"a new value":     {&wire.LabelRequest{Set: map[string]string{"site": "south"}}, "map[role:kiosk site:south]"},
		"a removal":       {&wire.LabelRequest{RemoveKeys: []string{"site"}}, "map[role:kiosk]"},
		"set and removed": {&wire.LabelRequest{Set: map[string]string{"site": "south"}, RemoveKeys: []string{"site"}}, "map[role:kiosk site:south]"},
	} {
		r := historytest.NewReleaseWithRings("v1 good role=kiosk")
		signed := r.MachineNamed("stable").Labels
		s, _ := snapshotOf(r)
		s.ApplyLabelsInMemory(map[string]bool{"stable": true}, c.change)
		if got := fmt.Sprint(r.MachineNamed("stable").Labels); got != c.want {
			t.Errorf("%s: the assumed labels are %s, want %s", name, got, c.want)
		}
		if signed["site"] != "north" || r.MachineNamed("office").Labels["site"] != "north" {
			t.Errorf("%s: the signed labels and the other machines should stay unchanged", name)
		}
	}
}

func TestFreezeOfUnknownReleaseWarns(t *testing.T) {
	for value, want := range map[string]string{"all": "", "till": "", "til": "no release til;", "till.vpn": "no release vpn;"} {
		s, printed := snapshotOf(historytest.NewRelease("v1 good"))
		s.WarnOfUnknownFrozenRelease(map[string]string{releasestate.FreezeLabel: value})
		printed.check(t, value, want)
	}
}

func TestSyncNamesMachinesThatItCannotHelp(t *testing.T) {
	m := &history.Machine{ID: "m_1", Name: "a"}
	concerned := planner.SyncPlan{Machines: []planner.MachineState{{Machine: m}}}
	for name, c := range map[string]struct {
		needs planner.SyncPlan
		moves map[string]planner.EntryMove
		want  string
	}{
		"an ordinary machine":     {needs: concerned},
		"it moved, with an entry": {concerned, map[string]planner.EntryMove{m.ID: {FormerNameOrLabel: "site=x", NewEntry: planner.NamedEntry{Name: "site=y"}}}, ""},
		"it moved, without one":   {concerned, map[string]planner.EntryMove{m.ID: {FormerNameOrLabel: "site=x"}}, "fleet release sync till --each DIR"},
		"no version is good":      {needs: planner.SyncPlan{NoGoodVersion: true}, want: "till has no good version"},
	} {
		s, printed := snapshotOf(historytest.NewRelease("v1 good"))
		run := syncRun{Snapshot: s, release: s.releases[0], syncPlan: c.needs}
		run.warnOfUnfixable(c.moves)
		printed.check(t, name, c.want)
	}
}

// The snapshot has no plane client, so a request would panic.
func TestDryRunReportsCancellationsWithoutMakingThem(t *testing.T) {
	s, _ := snapshotOf(historytest.NewRelease("v1 good"))
	s.client.DryRun = true
	a, other := &history.Machine{Name: "a"}, &history.Machine{Name: "b"}
	run := syncRun{Snapshot: s, release: s.releases[0]}
	run.syncPlan.Cancellations = []planner.Cancellation{{Machine: a}, {Machine: a}, {Machine: other}}
	run.syncPlan.MissedMachines = []planner.MissedMachine{{Machine: "c"}}
	steps, err := run.apply(t.Context())
	if err != nil || len(steps) != 2 || fmt.Sprint(steps[0].CancelledMachines) != "[a b]" || !steps[1].HasFailed() {
		t.Errorf("want one step that names a and b once, and one that fails for c; got %+v, %v", steps, err)
	}
}

func TestGetFillsOnlyEmptyDirectoryAndLeavesNoPart(t *testing.T) {
	work := orderspec.Work{Argv: []wire.Exact{"../deploy"}, Script: []byte("true")}
	checked := work
	checked.Phases = &wire.OrderPhases{Verify: &wire.OrderScript{Name: "../check", Content: []byte("true")}}

	for name, c := range map[string]struct {
		work     orderspec.Work
		existing string
		fillErr  error
		fails    bool
		want     string
	}{
		"a command":          {work: orderspec.Work{Argv: work.Argv}, want: "command"},
		"scripts":            {work: checked, want: "command script verify"},
		"an occupied place":  {work: work, existing: "notes", fails: true, want: "notes"},
		"an interrupted get": {work: work, fillErr: errors.New("interrupted"), fails: true},
	} {
		dir := t.TempDir()
		if c.existing != "" {
			if err := os.WriteFile(filepath.Join(dir, c.existing), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}

		err := fillEmptyDirViaScratch(dir, func(scratch string) error { return errors.Join(exportScripts(c.work, scratch), c.fillErr) })
		entries, _ := os.ReadDir(dir)
		var names []string
		for _, entry := range entries {
			names = append(names, entry.Name())
		}

		if got := strings.Join(names, " "); got != c.want || (err != nil) != c.fails {
			t.Errorf("%s: the directory contains %q after the error %v; want %q, and an error: %v", name, got, err, c.want, c.fails)
		}
	}
}
