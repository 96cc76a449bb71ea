package history_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestFirstUploadThatWasCutOffGoesAfterADay(t *testing.T) {
	now := time.Now()
	old := history.Object{Name: "old", Kind: history.KindFiles, RevisionNumber: now.Add(-history.UploadGracePeriod - time.Minute).UnixMilli()}
	running := history.Object{Name: "running", Kind: history.KindFiles, RevisionNumber: now.Add(-time.Hour).UnixMilli()}
	r := &history.Release{Name: "till", AuthorizedObjects: []history.Object{old, running}, Rights: history.Rights{Now: now}}
	if got := r.PrunableObjects(nil, nil); !slices.Equal(got, []history.Object{old}) {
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
		r := historytest.NewRelease(strings.Split(c.versions, ",")...)
		historytest.AddMachine(r, "kiosk", 0, c.order)
		for _, v := range slices.Backward(r.Revisions) {
			r.AuthorizedObjects = append(r.AuthorizedObjects, history.Object{Kind: history.KindVersion, RevisionNumber: v.Number})
		}

		var goes []int64
		for _, o := range r.PrunableObjects(r.RevisionsKeepingFiles(history.MinGoodKept), r.RevisionsKeepingFiles(history.MinGoodKept)) {
			goes = append(goes, o.RevisionNumber)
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
		r := historytest.NewReleaseWithRings(revisions...)
		for _, v := range r.Revisions {
			if asJob {
				v.OpenedBody, v.Selects = nil, func(*history.Machine) bool { return true }
			}
		}

		for _, good := range []int{history.MaxGoodKept, history.MinGoodKept} {
			if withFiles := r.RevisionsKeepingFiles(good); len(withFiles) != good+1 || withFiles[good].Version != "stable" {
				t.Errorf("as a job: %v: %d versions keep their files, and not %d and the stable one", asJob, len(withFiles), good)
			}
		}

		if kept := r.RevisionsKeepingDocuments(r.RevisionsKeepingFiles(history.MaxGoodKept)); len(kept) != history.KeptRevisions+1 {
			t.Errorf("%d documents stay", len(kept))
		}
	}
}

func TestVersionThatMachineHasKeepsItsFiles(t *testing.T) { // R53
	r := historytest.NewReleaseWithRings("v1 good role=kiosk", "v2 good role=kiosk", "v3 good role=kiosk", "v4 good role=kiosk")
	historytest.AddMachine(r, "asleep", 1, "4 waiting")
	if kept := r.PlusInstalledRevisions(r.RevisionsKeepingFiles(history.MinGoodKept)); len(kept) != 3 || kept[2].Version != "v1" {
		t.Errorf("%d versions keep their files, want v4, v3 and v1", len(kept))
	}
}

// keptVersions returns the names of the versions that keep their files in a crowded depot.
func keptVersions(r *history.Release) string {
	var names []string
	for _, v := range r.PlusInstalledRevisions(r.RevisionsKeepingFiles(history.MinGoodKept)) {
		names = append(names, v.Version)
	}
	return strings.Join(names, " ")
}

func TestRollbackTargetInAnotherRingKeepsItsFiles(t *testing.T) { // R53
	r := historytest.NewReleaseWithRings("v1 good role=kiosk,ring=beta", "v2 good role=kiosk,ring=beta", "v3 good role=kiosk", "v4 good site=north")
	if kept := keptVersions(r); kept != "v4 v3 v2" {
		t.Errorf("%s keep their files, and the pilot returns to v2", kept)
	}
}

func TestHotfixKeepsVersionOfFrozenMachine(t *testing.T) { // R53
	r := historytest.NewReleaseWithRings("v1 good role=kiosk each", "v2 good role=kiosk each", "v3 good role=kiosk", "v4 good role=kiosk",
		"fix1 good ring=beta", "fix2 good ring=beta", "fix3 good ring=beta")
	m := r.MachineNamed("pilot")
	m.Labels[releasestate.FreezeLabel] = r.Name
	install := func(v *history.Revision) { m.Report.HasReleases = []wire.MachineRelease{{ReleaseMark: v.Mark()}} }
	install(r.Revision(1))
	for _, name := range []string{"fix1", "fix2", "fix3"} {
		r.LatestVersionNamed(name).HotfixReplacesRevisions = r.RevisionsHotfixReplaces(r.TeamMachines)
		install(r.LatestVersionNamed(name))
	}

	if kept := keptVersions(r); kept != "fix3 fix2 v4 v3 v1" || !r.EntrySetsToKeep(r.RevisionsKeepingFiles(history.MinGoodKept))[1] {
		t.Errorf("%s keep their files, and the pilot needs v1 with its entries", kept)
	}

	install(r.Revision(4))
	if kept := keptVersions(r); kept != "fix3 fix2 v4 v3" {
		t.Errorf("%s keep their files, although no machine has a hotfix", kept)
	}
}

func TestDeadMachineKeepsOnlyItsOwnEntries(t *testing.T) { // R53
	r := historytest.NewReleaseWithRings("v1 good role=kiosk each", "v2 good role=kiosk each", "v3 good role=kiosk each", "v4 good role=kiosk each")
	historytest.AddMachine(r, "dead", 1)
	for _, v := range r.Revisions {
		v.FilesRevision = v.Number
		r.AuthorizedObjects = append(r.AuthorizedObjects, history.Object{Kind: history.KindEntries, RevisionNumber: v.Number}, history.Object{Kind: history.KindFiles, RevisionNumber: v.Number})
	}
	want := []history.Object{{Kind: history.KindEntries, RevisionNumber: 2}, {Kind: history.KindFiles, RevisionNumber: 2}}
	if got := r.PrunableObjects(r.RevisionsKeepingFiles(history.MinGoodKept), r.Revisions); !slices.Equal(got, want) {
		t.Errorf("these objects go: %v", got)
	}
}

func TestWhichVersionsKeepFiles(t *testing.T) { // R53
	question := func(r *history.Release) []int64 { return numbers(r.RevisionsKeepingFiles(0)) }
	noMachines := func(r *history.Release) { r.TeamMachines = nil }
	ask(t, "v1 good role=kiosk;v2 good role=kiosk,ring=beta;v3 good role=kiosk;v4 good role=kiosk", question, map[string]row{
		"the last two":                    want("[4 3]"),
		"a failure is no rollback target": want("[4 2 1]", state(3, history.Failed)),
		"only a pilot keeps its target":   want("[4 1]", state(3, history.Failed), noMachines),
		"an old version is for all rings": want("[4 2]", state(3, history.Failed), noMachines, withoutRings(2)),
		"each machine has its own":        want("[4 2 1]", state(3, history.Failed), selects(4, "")),
		"an open order":                   want("[4 3 1]", ordered(1)),
		"other orders":                    want("[4 3]", ordered(1, expired), ordered(1, ofNoRelease), ordered(1, ofOtherRelease)),
		"an unreadable ring":              want("[4 3 2]", damaged(2)),
		"a promoted version":              want("[4 3 1]", func(r *history.Release) { r.Revision(4).PromotedVersion = r.Revision(1) }),
	})
}

func TestVersionThatMayBeGoodKeepsFiles(t *testing.T) { // R53
	question := func(r *history.Release) []int64 { return numbers(r.RevisionsKeepingFiles(2)) }
	ask(t, "v1 unproven role=kiosk;v2 good role=kiosk", question, map[string]row{
		"no success":            want("[2]"),
		"no batch":              want("[2]", forgotten(1)),
		"an unverified success": want("[2 1]", edit(1, func(v *history.Revision) { v.Batch.Counts.Succeeded = 1 })),
		"a failure after it":    want("[2]", edit(1, func(v *history.Revision) { v.Batch.Counts.Succeeded = 1 }), state(1, history.Failed)),
		"undecided":             want("[2 1]", state(1, history.Undecided)),
	})
}

func TestWhichSetsStay(t *testing.T) { // R53
	question := func(r *history.Release) []int64 { return slices.Sorted(maps.Keys(r.EntrySetsToKeep(r.Revisions[1:2]))) }
	ask(t, "v0 good role=kiosk entries;v1 good ring=beta each;v1 good role=kiosk entries;v2 good role=kiosk each;v3 good role=kiosk each;v4 failed role=kiosk each",
		question, map[string]row{
			"those of each ring, and later ones": want("[2 3 5 6]"),
			"a failed ring":                      want("[5 6]", state(2, history.Failed)),
			"a removed release":                  want("[5]", removal(6)),
			"an old version without entries":     want("[5 6]", withoutRings(2), edit(2, func(v *history.Revision) { v.EntriesRevision = 0 })),
		})
}

func TestWhenDocumentsGo(t *testing.T) { // R53
	question := func(r *history.Release) string {
		p, allowed := r.PlanPruning(2, true)
		byJob, _ := r.PlanPruning(2, false)
		return fmt.Sprint(allowed, len(p.KeepDocuments), len(byJob.KeepDocuments), r.IsDueForPruning())
	}

	ask(t, "v1 good role=kiosk;v2 good role=kiosk"+strings.Repeat(";v3 good role=kiosk;v4 good role=kiosk", 25), question, map[string]row{
		"the latest stay":  want("true 40 52 true"),
		"too few would go": want("true 45 45 false", func(r *history.Release) { r.Revisions = r.Revisions[:45] }),
		"a set in use": want("true 41 52 true",
			edit(1, func(v *history.Revision) { v.EntriesRevision = 1 }), edit(2, func(v *history.Revision) { v.EntriesRevision = 1 })),
		"one that an old version has inherited": want("true 42 52 true", edit(1, func(v *history.Revision) { v.EntriesRevision = 1 }),
			edit(2, func(v *history.Revision) { v.EntriesRevision = 1 }), withoutRings(2)),
		"an accepted loss":                     want("true 41 52 true", edit(1, func(v *history.Revision) { v.AcceptedLostNumbers = []int64{9} })),
		"the end of earlier versions":          want("true 41 52 true", edit(2, func(v *history.Revision) { v.KeepsOnlySelected = true })),
		"the rollback of an installed version": want("true 42 52 true", has(1), edit(2, func(v *history.Revision) { v.TakesBackNumber = 1 })),
		"a removed release":                    want("true 1 1 true", removal(52)),
		"a gap":                                want("false 0 0 false", gap(99)),
		"a narrowed key has ended the rings":   want("false 0 0 true", edit(2, func(v *history.Revision) { v.KeepsOnlySelected = true }), signedBy(2, "demoted")),
		"an undecided version has": want("false 0 0 true",
			edit(2, func(v *history.Revision) { v.KeepsOnlySelected, v.CanariesSucceeded = true, true }), state(2, history.Undecided)),
	})
}

func TestVersionNeedsAllItsFiles(t *testing.T) { // R53
	onePiece := edit(1, func(v *history.Revision) {
		v.FilesRevision = 1
		v.OpenedBody.Files = new(depot.ShelfArchive)
		v.OpenedBody.Files.ObjectMACs = slices.Grow(v.OpenedBody.Files.ObjectMACs, 1)[:1]
	})

	onePart := edit(1, func(v *history.Revision) { v.EntriesRevision, v.EntryPartsCount = 1, 1 })
	question := func(r *history.Release) string {
		return historytest.CodeOf(r.CheckFilesStored(r.LatestVersionChange()))
	}
	ask(t, "v1 good role=kiosk", question, map[string]row{
		"it has none":           want(""),
		"its piece is there":    want("", onePiece, stores(history.KindFiles, 1, "")),
		"it is gone":            want("files_gone", onePiece),
		"its entries are there": want("", onePart, stores(history.KindEntries, 1, "")),
		"they are gone":         want("files_gone", onePart, stores(history.KindCopies, 1, "")),
	})
}

func TestWhichObjectsJobRemoves(t *testing.T) { // R53
	ignores := func(kind string, number int64) change {
		return func(r *history.Release) {
			r.UnauthorizedObjects = append(r.UnauthorizedObjects, history.Object{Kind: kind, RevisionNumber: number})
		}
	}

	question := func(r *history.Release) []bool {
		var own []bool
		for _, o := range r.PrunableObjects(r.Revisions[:1], r.Revisions) {
			own = append(own, r.IsWrittenBy(o, "job"))
		}
		return own
	}

	ask(t, "v1 good role=kiosk;v2 good role=kiosk", question, map[string]row{
		"a member's files": want("[false]", stores(history.KindFiles, 1, "")),
		"its own":          want("[true]", stores(history.KindFiles, 1, ""), signedBy(1, "job")),
		"those of a rollback, and a patch": want("[]", stores(history.KindFiles, 1, ""),
			stores(history.KindFiles, 2, ""), edit(2, func(v *history.Revision) { v.FilesRevision = 1 })),
		"an abandoned upload":             want("[false]", stores(history.KindFiles, 9, ""), ignores(history.KindVerdict, 9), ignores(history.KindVersion, 8)),
		"one of an unknown key":           want("[]", stores(history.KindFiles, 9, ""), ignores(history.KindVersion, 9)),
		"an unread version, and an index": want("[]", stores(history.KindVersion, 9, ""), stores(history.KindIndex, 1, "")),
		"the indexes before a removal":    want("[false]", stores(history.KindIndex, 1, ""), stores(history.KindIndex, 9, ""), removal(2)),
	})
}
