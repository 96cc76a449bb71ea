package history_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestFirstUploadThatWasCutOffGoesAfterADay(t *testing.T) {
	now := time.Now()
	old := history.Object{Name: "old", Kind: history.KindFiles, Number: now.Add(-history.UnfinishedFor - time.Minute).UnixMilli()}
	running := history.Object{Name: "running", Kind: history.KindFiles, Number: now.Add(-time.Hour).UnixMilli()}
	r := &history.Release{Name: "till", Objects: []history.Object{old, running}, Rights: history.Rights{Now: now}}
	if got := r.Unneeded(nil, nil); !slices.Equal(got, []history.Object{old}) {
		t.Errorf("these objects go: %v", got)
	}
}

func TestTidyingKeepsWhatMachinesMayNeed(t *testing.T) { // R53
	for _, c := range []struct {
		versions, order string
		goes            []int64
	}{
		{"v1 good,v2 good,v3 good,v4 failed,v5 unproven", "5 waiting", []int64{1, 4}},
		{"v1 good,v2 good,v3 good", "1 running", nil},
		{"v1 good,v2 good,v2 good", "3 waiting", []int64{2}},
		{"v1 good,v2 good stranger,v3 good", "3 waiting", nil},
	} {
		r := historytest.Plain(strings.Split(c.versions, ",")...)
		historytest.AddMachine(r, "kiosk", 0, c.order)
		for _, v := range slices.Backward(r.Revisions) {
			r.Objects = append(r.Objects, history.Object{Kind: history.KindVersion, Number: v.Number})
		}
		var goes []int64
		for _, o := range r.Unneeded(r.Needed(history.FewestGood), r.Needed(history.FewestGood)) {
			goes = append(goes, o.Number)
		}
		if !slices.Equal(goes, c.goes) {
			t.Errorf("%+v: the versions %v go", c, goes)
		}
	}
}

func TestDepotKeepsStableVersionBehindManyPilots(t *testing.T) { // R53
	revisions := []string{"stable good role=kiosk"}
	for i := range 60 {
		revisions = append(revisions, fmt.Sprintf("b%d good ring=beta", i))
	}
	for _, asJob := range []bool{false, true} {
		r := historytest.WithRings(revisions...)
		for _, v := range r.Revisions {
			if asJob {
				v.Content, v.Selects = nil, func(*history.Machine) bool { return true }
			}
		}
		for _, good := range []int{history.MostGood, history.FewestGood} {
			if withFiles := r.Needed(good); len(withFiles) != good+1 || withFiles[good].Version != "stable" {
				t.Errorf("as a job: %v: %d versions keep their files, and not %d and the stable one", asJob, len(withFiles), good)
			}
		}
		if kept := r.NeededRevisions(r.Needed(history.MostGood)); len(kept) != history.KeptRevisions+1 {
			t.Errorf("%d documents stay", len(kept))
		}
	}
}

func TestVersionThatMachineHasKeepsItsFiles(t *testing.T) { // R53
	r := historytest.WithRings("v1 good role=kiosk", "v2 good role=kiosk", "v3 good role=kiosk", "v4 good role=kiosk")
	historytest.AddMachine(r, "asleep", 1, "4 waiting")
	if kept := r.WithInstalled(r.Needed(history.FewestGood)); len(kept) != 3 || kept[2].Version != "v1" {
		t.Errorf("%d versions keep their files, want v4, v3 and v1", len(kept))
	}
}

// keptVersions returns the names of the versions that keep their files in a crowded depot.
func keptVersions(r *history.Release) string {
	var names []string
	for _, v := range r.WithInstalled(r.Needed(history.FewestGood)) {
		names = append(names, v.Version)
	}
	return strings.Join(names, " ")
}

func TestRollbackTargetInAnotherRingKeepsItsFiles(t *testing.T) { // R53
	r := historytest.WithRings("v1 good role=kiosk,ring=beta", "v2 good role=kiosk,ring=beta", "v3 good role=kiosk", "v4 good site=north")
	if kept := keptVersions(r); kept != "v4 v3 v2" {
		t.Errorf("%s keep their files, and the pilot returns to v2", kept)
	}
}

func TestHotfixKeepsVersionOfFrozenMachine(t *testing.T) { // R53
	r := historytest.WithRings("v1 good role=kiosk each", "v2 good role=kiosk each", "v3 good role=kiosk", "v4 good role=kiosk",
		"fix1 good ring=beta", "fix2 good ring=beta", "fix3 good ring=beta")
	m := r.MachineNamed("pilot")
	m.Labels[standing.FreezeLabel] = r.Name
	install := func(v *history.Revision) { m.Report.Has = []wire.MachineRelease{{ReleaseMark: v.Mark()}} }
	install(r.Revision(1))
	for _, name := range []string{"fix1", "fix2", "fix3"} {
		r.LastNamed(name).Replaces = r.ReplacedOn(r.Machines)
		install(r.LastNamed(name))
	}
	if kept := keptVersions(r); kept != "fix3 fix2 v4 v3 v1" || !r.NeededSets(r.Needed(history.FewestGood))[1] {
		t.Errorf("%s keep their files, and the pilot needs v1 with its entries", kept)
	}
	install(r.Revision(4))
	if kept := keptVersions(r); kept != "fix3 fix2 v4 v3" {
		t.Errorf("%s keep their files, although no machine has a hotfix", kept)
	}
}

func TestDeadMachineKeepsOnlyItsOwnEntries(t *testing.T) { // R53
	r := historytest.WithRings("v1 good role=kiosk each", "v2 good role=kiosk each", "v3 good role=kiosk each", "v4 good role=kiosk each")
	historytest.AddMachine(r, "dead", 1)
	for _, v := range r.Revisions {
		v.Files = v.Number
		r.Objects = append(r.Objects, history.Object{Kind: history.KindEntries, Number: v.Number}, history.Object{Kind: history.KindFiles, Number: v.Number})
	}
	want := []history.Object{{Kind: history.KindEntries, Number: 2}, {Kind: history.KindFiles, Number: 2}}
	if got := r.Unneeded(r.Needed(history.FewestGood), r.Revisions); !slices.Equal(got, want) {
		t.Errorf("these objects go: %v", got)
	}
}
