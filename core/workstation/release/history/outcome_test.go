package history_test

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

func TestDescribeOutcome(t *testing.T) { // R53
	question := func(r *history.Release) string {
		words := strings.Fields(r.DescribeOutcome(r.Revision(2).Mark(), r.Revision(2)))
		return strings.Join(words[:6], " ")
	}

	ask(t, "v1 good role=kiosk;v2 failed role=kiosk;v3 unproven ring=beta", question, map[string]row{
		"a failure":                   want("till=v2 has failed; machines that come"),
		"without its batch":           want("till=v2 has failed; machines that come", forgotten(2)),
		"after a success":             want("till=v2 has failed, but some machines", edit(2, func(v *history.Revision) { v.Batch.Counts.Succeeded = 1 })),
		"a later version of its ring": want("till=v3 of member is newer than", selects(3, "role=kiosk")),
		"a later one for all":         want("till=v3 of member is newer than", state(2, history.Good), state(3, history.Good), selects(3, "")),
		"no fallback":                 want("till=v2 has failed, and an earlier", state(1, history.Undecided), state(3, history.Good)),
		"another ring is undecided":   want("till=v2 has failed; machines that come", state(3, history.Undecided), selects(3, "role!=kiosk")),
		"which a job cannot tell":     want("till=v2 has failed, and an earlier", state(3, history.Undecided), selects(3, "role!=kiosk"), damaged(2)),
	})
}

func TestUndecidedPromotionNamesFailedBatch(t *testing.T) { // R53
	question := func(r *history.Release) bool {
		return strings.Contains(history.UndecidedError(r.LatestVersionChange()).Msg, "its batch failed")
	}
	ask(t, "v1 good ring=beta;v1 undecided role=kiosk promotion", question, map[string]row{
		"no failure":          want("false"),
		"a stopped batch":     want("true", edit(2, func(v *history.Revision) { v.Batch.State = wire.BatchFailed })),
		"a failed order":      want("true", edit(2, func(v *history.Revision) { v.Batch.Counts.Failed = 1 })),
		"that of its version": want("true", edit(1, func(v *history.Revision) { v.Batch.Counts.Failed = 1 }), state(1, history.Undecided)),
	})
}
