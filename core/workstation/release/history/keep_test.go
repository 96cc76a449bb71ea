package history_test

import (
	"fmt"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

func TestWhatMemberKeeps(t *testing.T) { // R53
	question := func(r *history.Release) string {
		return fmt.Sprint(numbers(r.HeldOrUndecided()), numbers(r.UndecidedToDeclareGood()))
	}
	ask(t, "v1 good role=kiosk;v2 good ring=beta;v2 good role=kiosk promotion", question, map[string]row{
		"nothing":                         want("[] []"),
		"a held rollback target":          want("[1] []", edit(1, func(v *history.Revision) { v.GoodOnlyByVerdictOf = "gone" })),
		"a damaged one":                   want("[] []", damaged(1)),
		"a damaged version in force":      want("[3] []", damaged(3)),
		"an undecided promotion":          want("[3] [3]", state(3, history.Undecided), forgotten(3)),
		"one that has ended unproven":     want("[3] []", state(3, history.Undecided), verdict(3, "member", history.Cancelled)),
		"an undecided old version":        want("[1] [1]", state(1, history.Undecided)),
		"which has ended unproven":        want("[] []", state(1, history.Undecided), verdict(1, "member", history.Cancelled)),
		"a promotion follows its version": want("[3 2] [2]", state(2, history.Undecided), state(3, history.Undecided), forgotten(3)),
		"unless it has a batch":           want("[3 2] [3 2]", state(2, history.Undecided), state(3, history.Undecided)),
	})
}

func TestRevisionsInUse(t *testing.T) { // R53
	question := func(r *history.Release) []int64 { return numbers(r.RevisionsInUse()) }
	ask(t, "v1 good role=kiosk each;v1 good role=kiosk entries;v2 good role=kiosk;v3 good role=kiosk;v4 good role=kiosk", question, map[string]row{
		"the entries of a member": want("[5 4 2 1]"),
		"of a job":                want("[5 4 2]", edit(1, func(v *history.Revision) { v.EntriesSignedBy = "uploader" })),
		"of a failed version":     want("[5 4 2]", has(1), state(1, history.Failed)),
		"replaced ones":           want("[5 4 2]", edit(4, func(v *history.Revision) { v.EntriesRevision = 4 })),
	})
}

func TestOldVersionIsInUseWhileItsCheckRuns(t *testing.T) { // R53
	checks := edit(1, func(v *history.Revision) { v.OpenedBody.Work.Phases = &wire.OrderPhases{Verify: new(wire.OrderScript)} })
	question := func(r *history.Release) []int64 { return numbers(r.RevisionsInUse()) }
	ask(t, "v1 good role=kiosk;v2 good role=kiosk;v3 good role=kiosk", question, map[string]row{
		"installed":       want("[3 2 1]", has(1), checks),
		"replaced":        want("[3 2]", has(3), checks),
		"without a check": want("[3 2]", has(1)),
		"failed":          want("[3 2]", has(1), checks, state(1, history.Failed)),
	})
}

func TestVerdictThatMemberAdopts(t *testing.T) { // R53
	decided := edit(1, func(v *history.Revision) {
		v.MemberVerdict.Doc.DecidedGoodByMember, v.MemberVerdict.Doc.AbortedByRollback = true, true
	})
	question := func(r *history.Release) []bool {
		doc, needed := r.VerdictToSignAgain(r.LatestVersionChange(), true, []string{"promoted"})
		return []bool{needed, doc.DecidedGoodByMember, doc.AbortedByRollback}
	}

	ask(t, "v1 good role=kiosk", question, map[string]row{
		"none yet":            want("[true false false]", state(1, history.Failed)),
		"an unproven version": want("[false false false]", state(1, history.Unproven)),
		"its signer stays":    want("[false false false]", verdict(1, "member", history.Good)),
		"is leaving":          want("[true false false]", verdict(1, "promoted", history.Good)),
		"has left":            want("[true false false]", verdict(1, "gone", history.Failed), state(1, history.Failed)),
		"a decision":          want("[true true false]", verdict(1, "gone", history.Good), decided),
		"an abort":            want("[true false true]", verdict(1, "gone", history.Failed), decided, state(1, history.Failed)),
	})
}

func TestAdoptedFilesStayGuarded(t *testing.T) { // R53
	question := func(r *history.Release) bool { return r.DocumentForNewAuthor(r.LatestVersionChange()).FilesGuarded }
	ask(t, "v1 good role=kiosk", question, map[string]row{
		"a member's":          want("false", edit(1, func(v *history.Revision) { v.FilesRevision = 1 })),
		"adopted before":      want("true", edit(1, func(v *history.Revision) { v.FilesGuarded = true })),
		"a job without files": want("false", signedBy(1, "job")),
		"with files":          want("true", signedBy(1, "job"), edit(1, func(v *history.Revision) { v.FilesRevision = 1 })),
		"with entries":        want("true", signedBy(1, "job"), edit(1, func(v *history.Revision) { v.EntriesRevision = 1 })),
	})
}

func TestEntriesThatMemberAdopts(t *testing.T) { // R53
	question := func(r *history.Release) int {
		return len(r.EntryObjectsToSignAgain(r.LatestVersionChange(), []string{"uploader"}))
	}
	ask(t, "v1 good role=kiosk each", question, map[string]row{
		"their signer stays": want("0"),
		"is leaving":         want("1", stores(history.KindCopies, 1, "uploader")),
		"has left":           want("1", stores(history.KindEntries, 1, "gone")),
		"another set":        want("0", stores(history.KindEntries, 9, "gone")),
	})
}
