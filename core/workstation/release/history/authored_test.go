package history_test

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

func TestWorkThatReliesOnKey(t *testing.T) { // R53
	checks := edit(1, func(v *history.Revision) { v.OpenedBody.Work.Phases = &wire.OrderPhases{Verify: new(wire.OrderScript)} })
	question := func(r *history.Release) string {
		var lines []string
		for _, w := range r.VersionsDependingOnKeys([]string{"gone"}) {
			lines = append(lines, fmt.Sprint(w.Version, " ", w.ContributionText, w.MachinesLosingCheck, w.MachinesKeepingCheck, len(w.WaitingOrders)))
		}
		return strings.Join(lines, "; ")
	}

	ask(t, "v1 good role=kiosk;v2 good ring=beta each;v2 good role=kiosk promotion;v2 good role=kiosk entries", question, map[string]row{
		"nothing":                   want("", verdict(2, "member", history.Good)),
		"a version":                 want("till=v2 published or kept it[] [] 0", signedBy(2, "gone")),
		"its work":                  want("till=v2 published or kept it[] [] 0", edit(2, func(v *history.Revision) { v.AuthorFingerprint = "gone" })),
		"a promotion":               want("till=v2 promoted it[] [] 0", signedBy(3, "gone")),
		"replaced entries":          want("till=v2 signed its per-machine files[] [] 0", signedBy(4, "gone")),
		"added entries":             want("till=v2 signed its per-machine files[] [] 0", stores(history.KindEntries, 2, "gone")),
		"copies, and an unused set": want("", stores(history.KindCopies, 2, "gone"), stores(history.KindEntries, 9, "gone")),
		"a verdict":                 want("till=v2 marked it as good[] [] 0", verdict(2, "gone", history.Good)),
		"one on a failure":          want("", state(3, history.Failed), verdict(3, "gone", history.Failed)),
		"an old version":            want("", signedBy(1, "gone"), checks),
		"that is installed":         want("", signedBy(1, "gone"), has(1)),
		"with only an undo": want("", signedBy(1, "gone"), has(1),
			edit(1, func(v *history.Revision) { v.OpenedBody.Work.Phases = new(wire.OrderPhases) })),
		"and damaged":  want("", signedBy(1, "gone"), has(1), damaged(1)),
		"with a check": want("till=v1 published or kept it[stable] [] 0", signedBy(1, "gone"), has(1), checks),
		"of an old agent": want("till=v1 published or kept it[] [stable] 0",
			signedBy(1, "gone"), has(1), checks, reports(func(m *wire.ReleaseMachine) { m.SupportsRings = false })),
		"from before its update": want("till=v1 published or kept it[] [stable] 0",
			signedBy(1, "gone"), has(1), checks, reports(func(m *wire.ReleaseMachine) { m.HasReleases[0].CheckUnboundToAuthor = true })),
		"an order waits": want("till=v1 published or kept it[] [] 1", signedBy(1, "gone"), ordered(1), ordered(1, expired), ordered(1, ofNoRelease)),
	})
}

func TestGoodWorkOfLeavingKey(t *testing.T) { // R53
	question := func(r *history.Release) []int64 { return numbers(r.AdoptableRevisions([]string{"job", "narrowed"})) }
	ask(t, "v1 good role=kiosk", question, map[string]row{
		"another key":       want("[]"),
		"its version":       want("[1]", signedBy(1, "job")),
		"a failed one":      want("[]", signedBy(1, "job"), state(1, history.Failed)),
		"beyond its limits": want("[]", signedBy(1, "narrowed")),
	})
}
