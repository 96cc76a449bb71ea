package history_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

// change alters a release of historytest.NewReleaseWithRings. Those that concern a machine take "stable".
type change = func(*history.Release)

// row is a situation with the expected answer.
type row struct {
	want    string
	changes []change
}

func want(answer string, changes ...change) row { return row{answer, changes} }

// ask puts one question to a release in each situation.
func ask[T any](t *testing.T, revisions string, question func(*history.Release) T, rows map[string]row) {
	t.Helper()
	for name, row := range rows {
		r := historytest.NewReleaseWithRings(strings.Split(revisions, ";")...)
		historytest.AddEntrySets(r, "member", nil)
		for _, change := range row.changes {
			change(r)
		}
		if got := fmt.Sprint(question(r)); got != row.want {
			t.Errorf("%s: got %q, want %q", name, got, row.want)
		}
	}
}

func stable(r *history.Release) *history.Machine { return r.MachineNamed("stable") }

func numbers(revisions []*history.Revision) (list []int64) {
	for _, v := range revisions {
		list = append(list, v.Number)
	}
	return list
}

func edit(number int64, f func(*history.Revision)) change {
	return func(r *history.Release) { f(r.Revision(number)) }
}

func state(number int64, state string) change {
	return edit(number, func(v *history.Revision) { v.State = state })
}

func signedBy(number int64, key string) change {
	return edit(number, func(v *history.Revision) { v.Signer = key })
}

func forgotten(number int64) change { return edit(number, func(v *history.Revision) { v.Batch = nil }) }

func withoutRings(number int64) change {
	return edit(number, func(v *history.Revision) { v.UsesRings = false })
}

func removal(number int64) change { return edit(number, func(v *history.Revision) { v.Version = "" }) }

func damaged(number int64) change {
	return edit(number, func(v *history.Revision) { v.OpenedBody, v.UnreadableErr = nil, errors.New("damaged") })
}

func verdict(number int64, key, state string) change {
	return edit(number, func(v *history.Revision) {
		v.MemberVerdict = &history.SignedVerdict{Doc: history.VerdictDoc{State: state}, Signer: key}
	})
}

func selects(number int64, selector string) change {
	return func(r *history.Release) {
		v := r.Revision(number)
		v.ScopeDigest = []byte(selector)
		v.OpenedBody.Machines.LabelSelector = selector
		r.SetAndValidateBody(v, *v.OpenedBody)
	}
}

func stores(kind string, number int64, key string) change {
	return func(r *history.Release) {
		r.AuthorizedObjects = append(r.AuthorizedObjects, history.Object{Kind: kind, RevisionNumber: number, SignerTag: history.SignerTag(key)})
	}
}

func gap(number int64) change {
	return func(r *history.Release) { r.Gaps = []history.Gap{{RevisionNumber: number}} }
}

func labelled(key, value string) change {
	return func(r *history.Release) { stable(r).Labels[key] = value }
}

func reports(f func(*wire.ReleaseMachine)) change {
	return func(r *history.Release) { f(&stable(r).Report) }
}

func has(number int64) change {
	return func(r *history.Release) {
		v := r.Revision(number)
		stable(r).Report.SupportsRings = true
		stable(r).Report.HasReleases = []wire.MachineRelease{{ReleaseMark: v.Mark(), EachEntryNumber: v.EntriesRevision}}
	}
}

// ordered adds a waiting order for a revision, after these edits.
func ordered(number int64, edits ...func(*wire.OrderRecord)) change {
	return func(r *history.Release) {
		o := wire.OrderRecord{State: wire.OrderWaiting, Release: new(r.Revision(number).Mark()), Batch: r.Revision(number).BatchID()}
		for _, f := range edits {
			f(&o)
		}
		stable(r).Report.Orders = append(stable(r).Report.Orders, o)
	}
}

func ofOtherRelease(o *wire.OrderRecord) { o.Release.Name = "base" }
func ofNoRelease(o *wire.OrderRecord)    { o.Release = nil }
func expired(o *wire.OrderRecord)        { o.State = wire.OrderExpired }
