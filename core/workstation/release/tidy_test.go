package release

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
)

func TestFirstUploadThatWasCutOffGoesAfterADay(t *testing.T) {
	now := time.Now()
	old := object{name: "old", kind: kindFiles, number: now.Add(-unfinishedFor - time.Minute).UnixMilli()}
	running := object{name: "running", kind: kindFiles, number: now.Add(-time.Hour).UnixMilli()}
	r := &Release{Name: "till", objects: []object{old, running}, rights: rights{now: now}}
	if got := r.unneeded(nil, nil); !slices.Equal(got, []object{old}) {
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
		r := testRelease(strings.Split(c.versions, ",")...)
		r.addMachine("kiosk", 0, c.order)
		for _, v := range slices.Backward(r.revisions) {
			r.objects = append(r.objects, object{kind: kindVersion, number: v.Number})
		}
		var goes []int64
		for _, o := range r.unneeded(r.needed(fewestGood), r.needed(fewestGood)) {
			goes = append(goes, o.number)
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
		r := ringRelease(revisions...)
		for _, v := range r.revisions {
			if asJob {
				v.body, v.selects = nil, func(*machine) bool { return true }
			}
		}
		for _, good := range []int{mostGood, fewestGood} {
			if withFiles := r.needed(good); len(withFiles) != good+1 || withFiles[good].Version != "stable" {
				t.Errorf("as a job: %v: %d versions keep their files, and not %d and the stable one", asJob, len(withFiles), good)
			}
		}
		if kept := r.neededRevisions(r.needed(mostGood)); len(kept) != keptRevisions+1 {
			t.Errorf("%d documents stay", len(kept))
		}
	}
}

func TestVersionThatMachineHasKeepsItsFiles(t *testing.T) { // R53
	r := ringRelease("v1 good role=kiosk", "v2 good role=kiosk", "v3 good role=kiosk", "v4 good role=kiosk")
	r.addMachine("asleep", 1, "4 waiting")
	if kept := r.withInstalled(r.needed(fewestGood)); len(kept) != 3 || kept[2].Version != "v1" {
		t.Errorf("%d versions keep their files, want v4, v3 and v1", len(kept))
	}
}

// keptVersions returns the names of the versions that keep their files in a crowded depot.
func (r *Release) keptVersions() string {
	var names []string
	for _, v := range r.withInstalled(r.needed(fewestGood)) {
		names = append(names, v.Version)
	}
	return strings.Join(names, " ")
}

func TestRollbackTargetInAnotherRingKeepsItsFiles(t *testing.T) { // R53
	r := ringRelease("v1 good role=kiosk,ring=beta", "v2 good role=kiosk,ring=beta", "v3 good role=kiosk", "v4 good site=north")
	if kept := r.keptVersions(); kept != "v4 v3 v2" {
		t.Errorf("%s keep their files, and the pilot returns to v2", kept)
	}
}

func TestHotfixKeepsVersionOfFrozenMachine(t *testing.T) { // R53
	r := ringRelease("v1 good role=kiosk each", "v2 good role=kiosk each", "v3 good role=kiosk", "v4 good role=kiosk",
		"fix1 good ring=beta", "fix2 good ring=beta", "fix3 good ring=beta")
	m := r.machineNamed("pilot")
	m.Labels[standing.FreezeLabel] = r.Name
	install := func(v *Revision) { m.report.Has = []wire.MachineRelease{{ReleaseMark: v.Mark()}} }
	install(r.revision(1))
	for _, name := range []string{"fix1", "fix2", "fix3"} {
		r.lastNamed(name).Replaces = r.replacedOn(r.machines)
		install(r.lastNamed(name))
	}
	if kept := r.keptVersions(); kept != "fix3 fix2 v4 v3 v1" || !r.neededSets(r.needed(fewestGood))[1] {
		t.Errorf("%s keep their files, and the pilot needs v1 with its entries", kept)
	}
	install(r.revision(4))
	if kept := r.keptVersions(); kept != "fix3 fix2 v4 v3" {
		t.Errorf("%s keep their files, although no machine has a hotfix", kept)
	}
}

func TestDeadMachineKeepsOnlyItsOwnEntries(t *testing.T) { // R53
	r := ringRelease("v1 good role=kiosk each", "v2 good role=kiosk each", "v3 good role=kiosk each", "v4 good role=kiosk each")
	r.addMachine("dead", 1)
	for _, v := range r.revisions {
		v.Files = v.Number
		r.objects = append(r.objects, object{kind: kindEntries, number: v.Number}, object{kind: kindFiles, number: v.Number})
	}
	want := []object{{kind: kindEntries, number: 2}, {kind: kindFiles, number: 2}}
	if got := r.unneeded(r.needed(fewestGood), r.revisions); !slices.Equal(got, want) {
		t.Errorf("these objects go: %v", got)
	}
}
