package planner

import (
	"cmp"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

func TestRightsToPublish(t *testing.T) { // R53
	only, accept := Publication{RemoveUnselected: true}, Publication{AcceptGap: true}
	for name, test := range map[string]struct {
		key        string
		draft      Publication
		gap        bool
		code       string
		asksMember bool
	}{
		"a job":                      {key: "job"},
		"a member with --only":       {key: "member", draft: only},
		"a job with --only":          {key: "job", draft: only, code: wire.CodeForbidden},
		"a gap stops a member":       {key: "member", gap: true, code: history.CodeMissing},
		"a member accepts it":        {key: "member", draft: accept, gap: true},
		"a gap stops a job":          {key: "job", gap: true, code: history.CodeMissing, asksMember: true},
		"a job cannot accept it":     {key: "job", draft: accept, gap: true, code: wire.CodeForbidden, asksMember: true},
		"--accept-gap without a gap": {key: "job", draft: accept},
	} {
		t.Run(name, func(t *testing.T) {
			tm := newTeam()
			tm.play("publish v1; install; publish v2")
			if test.gap {
				tm.play("set 2 missing")
			}

			key, _ := teamlist.FindKey(tm.r.Rights.CurrentKeys, test.key)
			err := cmp.Or(test.draft.CheckMayUseOnlyFlag(key), test.draft.CheckGaps(tm.r, key))
			got := cmp.Or(fault.Of(err), new(fault.Error))
			if got.Code != test.code || strings.Contains(got.Hint, "a member with full access (") != test.asksMember {
				t.Errorf("got %q with the hint %q", got.Code, got.Hint)
			}
		})
	}
}
