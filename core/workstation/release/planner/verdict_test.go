package planner

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestLastGoodAndRollback(t *testing.T) { // R53
	for _, c := range []struct {
		versions   string
		takesBack  int64 // of the latest version
		good, back int64
		code       string
	}{
		{"v1 good,v2 good", 0, 2, 1, ""},
		{"v1 good,v2 good,v3 failed", 0, 2, 2, ""},
		{"v1 good,v2 good,v2 good", 0, 3, 1, ""},
		{"v1 good,v2 good gone", 0, 2, 1, ""},
		{"v1 good,v2 good gone,v3 good gone", 0, 3, 1, ""},
		{"v1 good,v2 good stranger", 0, 1, 0, wire.CodeNotFound},
		{"v1 good,v2 good,v1 good", 2, 3, 0, "already_back"},
		{"v1 good,v2 good,v1 failed", 2, 2, 1, ""},
		{"v1 good,v2 undecided,v3 failed", 0, 1, 0, history.CodeUndecided},
		{"v1 good gone,v2 good", 0, 2, 0, history.CodeHeld},
		{"v1 good,- good,v2 unproven", 0, 0, 0, wire.CodeNotFound},
	} {
		r := historytest.NewRelease(strings.Split(c.versions, ",")...)
		r.LatestVersionChange().TakesBackNumber = c.takesBack
		rollback, err := ChooseRollback(r, nil)
		back := rollback.To
		if good := historytest.NumberOf(r.LastGood()); good != c.good || historytest.NumberOf(back) != c.back || historytest.CodeOf(err) != c.code {
			t.Errorf("%+v: the last good version is %d, and the rollback leads to %d: %v", c, good, historytest.NumberOf(back), err)
		}
	}
}
