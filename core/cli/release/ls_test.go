package release

import (
	"slices"
	"testing"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/advice"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

func TestUnhealthyVersionNamesRollback(t *testing.T) {
	v3 := &planner.VersionSummary{Version: "v3", State: history.Good}
	r := planner.Summary{Name: "till", Latest: v3, LatestGood: v3, RollBackTo: "v2", Counts: planner.Counts{Current: 2}}
	if got := adviceLines(advice.Caller{PlaneRole: wire.RoleOwner}, r); got != nil {
		t.Errorf("want no remedy for healthy machines, got %q", got)
	}

	back := &planner.RollbackHint{From: "v3", To: "v2", Machines: []string{"k1", "k2"}, Args: []string{"till", "--all"}}
	r.Machines = []planner.MachineSummary{{Name: "k1", State: releasestate.Unhealthy, InstalledVersion: "v3", RemedyKind: planner.RemedyAgain, RollbackHint: back}}
	if got, want := adviceLines(advice.Caller{PlaneRole: wire.RoleOwner}, r), []string{
		"k1 is unhealthy",
		"    to install till once more: fleet release sync till --again k1",
		"    if the version is the cause, roll k1, k2 back from v3 to v2: fleet release back till --all",
	}; !slices.Equal(got, want) {
		t.Errorf("want %q, got %q", want, got)
	}
}
