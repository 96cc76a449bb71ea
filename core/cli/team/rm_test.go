package team

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/team"
)

func TestRemovalWaitsOnlyForMachinesThatTookList(t *testing.T) { // R49
	for name, c := range map[string]struct {
		reportAfter time.Duration
		waits       time.Duration
		still       []string
	}{
		"the report is there":  {0, 0, []string{"asleep"}},
		"the report is late":   {10 * time.Second, 10 * time.Second, []string{"asleep"}},
		"the report is absent": {time.Hour, signerReportsTimeout, []string{"asleep", "awake"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &removal{MemberName: "ira"}
				r.Sync.recordDelivered(lookup.Machine{ID: "m_1", Name: "awake"})
				start := time.Now()
				staleAccess, err := r.pollStaleAccess(t.Context(), func() (team.StaleAccess, error) {
					key := team.LingeringKey{Person: "ira", StillAcceptedBy: []string{"asleep"}}
					if time.Since(start) < c.reportAfter {
						key.StillAcceptedBy = append(key.StillAcceptedBy, "awake")
					}
					return team.StaleAccess{FormerKeys: []team.LingeringKey{key}}, nil
				})
				if err != nil || !slices.Equal(staleAccess.FormerKeys[0].StillAcceptedBy, c.still) {
					t.Errorf("want the key on %v, got %+v, %v", c.still, staleAccess, err)
				}

				if waited := time.Since(start); waited < c.waits || waited > c.waits+time.Second {
					t.Errorf("want a wait of %s, got %s", c.waits, waited)
				}
			})
		})
	}
}

func TestRemovalWaitsForReportOfAuthorizedKeys(t *testing.T) { // R49
	r := new(removal)
	r.Sync.recordDelivered(lookup.Machine{ID: "m_1", Name: "synced"})
	for machine, want := range map[string]bool{"synced": true, "failed": false} {
		staleAccess := team.StaleAccess{FormerKeys: []team.LingeringKey{{MachinesWithSSHLogins: []string{machine}}}}
		if got := r.expectsSignerReport(staleAccess); got != want {
			t.Errorf("%s: want %t, got %t", machine, want, got)
		}
	}
}
