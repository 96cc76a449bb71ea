package advice

import (
	"fmt"
	"slices"
	"testing"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

func TestDepotProblemIsOneItem(t *testing.T) {
	refused := fmt.Errorf("%w: connection refused", depot.ErrUnreachable)
	otherPin := fmt.Errorf("%w: %w", depot.ErrUnreachable, depot.ErrPinMismatch)
	stopped := wire.Overview{Depot: &wire.DepotHealth{Failure: wire.DepotStopped}}
	full := wire.Overview{Depot: &wire.DepotHealth{UsedPercent: 90}}

	for _, test := range []struct {
		name  string
		facts Facts
		want  string
	}{
		{"down, seen by the plane", Facts{Overview: stopped}, "depot_down"},
		{"down, seen without a team", Facts{DepotUsageErr: refused}, "depot_down"},
		{"down, seen by a member", Facts{Team: &Team{SyncErr: refused}, ReleasesErr: refused, DepotUsageErr: refused}, "depot_down"},
		{"down, seen by both", Facts{Overview: stopped, Team: &Team{SyncErr: refused}}, "depot_down"},
		{"a new certificate", Facts{Team: &Team{SyncErr: otherPin}, DepotUsageErr: otherPin}, "team_unreachable"},
		{"full, seen by the plane", Facts{Overview: full}, "depot_full"},
		{"full, seen by both", Facts{Overview: full, DepotUsage: &depot.Usage{UsedBytes: 9, LimitBytes: 10}}, "depot_full"},
	} {
		t.Run(test.name, func(t *testing.T) {
			var got []string
			for _, item := range test.facts.Items() {
				got = append(got, item.Kind)
			}
			if !slices.Equal(got, []string{test.want}) {
				t.Errorf("got %q, want only %s", got, test.want)
			}
		})
	}
}
