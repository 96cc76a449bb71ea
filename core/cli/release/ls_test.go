package release

import (
	"slices"
	"testing"

	"fleet.example/fleet/core/workstation/release"
)

func TestUnhealthyVersionNamesTheWayBack(t *testing.T) {
	v3 := &release.VersionSummary{Version: "v3", State: release.Good}
	r := release.Summary{Name: "till", Latest: v3, Good: v3, Counts: release.Counts{Current: 2}}
	if got := remedies(r); got != nil {
		t.Errorf("want no remedy for healthy machines, got %q", got)
	}
	r.Counts.Unhealthy = 1
	if got, want := remedies(r), []string{"if v3 is the cause: fleet release back till"}; !slices.Equal(got, want) {
		t.Errorf("want %q, got %q", want, got)
	}
}
