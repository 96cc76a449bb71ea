package release

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestGapOfTeamWithoutRingsNeedsNewVersion(t *testing.T) { // R53
	r := historytest.NewReleaseWithRings("v1 good role=kiosk old", "v2 good role=kiosk old")
	r.TeamSupportsRings = false
	r.Gaps = []history.Gap{{RevisionNumber: 3}}
	if hint := fault.Of(r.CheckNoBlockingGap()).Hint; strings.Contains(hint, r.AcceptGapStep().Command) {
		t.Fatalf("the hint is %q", hint)
	}
	_, err := (&Snapshot{releases: []*history.Release{r}}).Sync(t.Context(), SyncOptions{AcceptGap: true})
	if historytest.CodeOf(err) != "team_not_upgraded" || r.HasNoBlockingGap() {
		t.Errorf("sync --accept-gap: %v", err)
	}
}
