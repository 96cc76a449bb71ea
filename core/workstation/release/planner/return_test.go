package planner

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

func TestReturnToEarlierVersionIsNoticed(t *testing.T) { // R53
	// The question is which machines would return if v1 were published for all kiosks.
	question := func(tm *team) string {
		draft := Publication{Version: "v1", Machines: history.Selection{LabelSelector: "role=kiosk"}}
		draft.ScopeDigest = []byte(draft.Machines.String())
		machines, _ := draft.Machines.SelectStrict(tm.r.TeamMachines)

		preview := Preview{Version: wire.ReleaseMark{Name: tm.r.Name, Version: "v1", Number: 99}}
		for _, m := range machines {
			preview.AddOutcome(m, Outcome{Action: ActionInstall, ToVersion: "v1"})
		}

		_, names, _ := strings.Cut(draft.ReturnWarning(tm.r, &preview, machines), " on ")
		return names
	}

	ask(t, "", question, stories{
		"a new version":                {"publish v0; install", ""},
		"an old pipeline":              {"publish v1; install; publish v2 a; install", "a"},
		"a job's old pipeline":         {"publish v1; install; publish v2 a; install; set 1 sealed", "a"},
		"the later order still waits":  {"publish v1; install; publish v2 a", "a"},
		"the later version has failed": {"publish v1; install; publish v2 a; fail a", ""},
		"widening over a hotfix":       {"publish v1 b; install; publish fix a; install", ""},
		"a job widens over a hotfix":   {"publish v1 b; install; publish fix a; install; set 1 sealed", ""},
		"widening with a return":       {"publish v1 b; install; publish fix a b; install", "b"},
		"it was published again since": {"publish v1; install; publish v2; install; publish v1", ""},
	})
}
