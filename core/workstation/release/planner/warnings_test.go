package planner

import (
	"testing"

	"fleet.example/fleet/core/workstation/batch/orderspec"
)

func TestWarningsOfPublication(t *testing.T) { // R53
	question := func(tm *team) []int {
		r := tm.r
		var preview Preview
		for _, to := range []string{"v1", "v3", "new"} {
			preview.Outcomes = append(preview.Outcomes, Outcome{FromVersion: "v2", ToVersion: to})
		}
		return []int{len(MissingWindowWarnings(r, orderspec.Work{}, r.TeamMachines)), len(DowngradeWarnings(r, &preview))}
	}

	ask(t, "", question, stories{
		"a first version":      {"", "[0 0]"},
		"a forgotten window":   {"publish v1 --window=sun; install", "[1 0]"},
		"a job cannot know it": {"publish v1 --window=sun; install; set 1 sealed", "[0 0]"},
		"an earlier version":   {"publish v1; publish v2; publish v3; install", "[0 1]"},
	})
}
