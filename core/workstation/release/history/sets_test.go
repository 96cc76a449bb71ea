package history_test

import (
	"slices"
	"testing"

	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestWhenLaterEachRetiresSet(t *testing.T) { // R53
	question := func(r *history.Release) []bool {
		return []bool{r.ObsoletesEntrySet(r.Revision(2), 1, stable(r)), r.ObsoletesEntrySet(r.Revision(2), 1, nil)}
	}

	ask(t, "v1 good role=kiosk each;v2 good site=north each", question, map[string]row{
		"another ring":                  want("[false false]"),
		"whose entry the machine has":   want("[true false]", has(2)),
		"and which it has left":         want("[false false]", has(2), labelled("site", "south")),
		"the same ring":                 want("[true true]", selects(2, "role=kiosk"), historytest.MakeBodiesUnreadable),
		"a wider ring":                  want("[true true]", selects(2, "")),
		"of a job for some machines":    want("[false false]", selects(2, ""), signedBy(2, "local")),
		"an unreadable version":         want("[false false]", has(2), damaged(2)),
		"an unreadable earlier version": want("[false false]", damaged(1)),
		"replaced entries":              want("[true false]", edit(1, func(v *history.Revision) { v.OnlyNewEntries = true }), selects(2, "")),
		"a pruned version":              want("[true false]", func(r *history.Release) { r.Revisions = r.Revisions[:1] }),
	})
}

func TestWhenOwnEntriesEnd(t *testing.T) { // R53
	question := func(r *history.Release) int64 { return r.OldestAllowedNamedSet(stable(r)) }
	ask(t, "v1 good role=kiosk each;v2 good role=kiosk each;v2 good role=kiosk entries", question, map[string]row{
		"no entry":          want("0"),
		"a good version":    want("2", has(2)),
		"a failed version":  want("0", has(2), state(2, history.Failed)),
		"a removed job":     want("0", has(2), stores(history.KindEntries, 2, "gone-uploader")),
		"replaced entries":  want("0", has(3)),
		"which remember it": want("2", has(3), edit(3, func(v *history.Revision) { v.OwnEntryFromSet = map[string]int64{"stable": 2} })),
	})
}

func TestReplacementGetsCurrentSet(t *testing.T) { // R53
	question := func(r *history.Release) []int64 {
		labelled("fleet.freeze", "all")(r)
		labelled("fleet.frozen.till", "v2")(r)
		return numbers(slices.Concat(r.EntrySourceRevisions(r.Revision(2), stable(r)), r.EntrySourceRevisions(r.Revision(2), nil)))
	}
	ask(t, "v1 good role=kiosk each;v2 good role=kiosk each;v3 good role=kiosk each", question, map[string]row{
		"a good version": want("[3 2 2]"),
		"a trial":        want("[2 2]", state(3, history.Unproven)),
		"another ring":   want("[2 2]", selects(3, "ring=beta")),
	})
}

func TestWhoAddsToSet(t *testing.T) { // R53
	r := historytest.NewRelease()
	for _, c := range []struct {
		began, adds string
		now, once   bool
	}{
		{"uploader", "member", true, true},
		{"uploader", "uploader", true, true},
		{"member", "uploader", false, false},
		{"gone-uploader", "gone-uploader", false, true},
	} {
		set := history.EntrySetID{EntriesSignedBy: c.began}
		if r.TrustsEntriesFrom(set, c.adds) != c.now || r.OnceTrustedEntriesFrom(set, c.adds) != c.once {
			t.Errorf("want %+v", c)
		}
	}
}
