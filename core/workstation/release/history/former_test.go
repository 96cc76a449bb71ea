package history

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
)

func TestFormerVersionCountsOnlyUnderSameName(t *testing.T) { // R53
	const pruned, latest, lost = 1, 2, 3
	r := &Release{
		Name:              "till",
		Revisions:         []*Revision{{}},
		SuccessorNameByID: map[string]string{"m_deleted": "a-1"},
		TeamMachines:      []*Machine{{ID: "m_replaced", Name: "old-a-2", Labels: map[string]string{naming.ReplacedByLabel: "a-2"}}},
	}
	r.Revisions[0].Number = latest

	for _, c := range []struct {
		name, formerID, returnsAs string
		ran                       int64
		counts                    bool
	}{
		{"same name", "m_deleted", "a-1", pruned, true},
		{"another name", "m_deleted", "b-1", pruned, false},
		{"no name yet", "m_deleted", "", pruned, true},
		{"replaces its own record", "m_replaced", "a-2", pruned, true},
		{"replaces another device", "m_replaced", "a-1", pruned, false},
		{"lost version", "m_deleted", "b-1", lost, true},
		{"from another team", "m_staging", "a-1", lost, false},
		{"older agent or plane", "", "b-1", pruned, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			ran := wire.MachineRelease{Name: "till", Version: "v", Number: c.ran}
			m := &Machine{Name: c.returnsAs, Report: wire.ReleaseMachine{FormerMachineID: c.formerID, FormerReleases: []wire.MachineRelease{ran}}}
			if got := r.ApplicableFormerVersion(m) == ran.ReleaseMark; got != c.counts {
				t.Errorf("got %v, want %v", got, c.counts)
			}
		})
	}
}
