package planner

import (
	"testing"

	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

func TestWarningsOfPublication(t *testing.T) { // R53
	question := func(tm *team) []int {
		r := tm.r
		var preview Preview
		for _, to := range []string{"v1", "v3", "new"} {
			preview.Outcomes = append(preview.Outcomes, Outcome{Effect: Effect{From: "v2", To: to}})
		}
		return []int{len(WindowNotes(r, orderspec.Work{}, r.Machines)), len(DowngradeNotes(r, &preview))}
	}

	ask(t, "", question, stories{
		"a first version":      {"", "[0 0]"},
		"a forgotten window":   {"publish v1 --window=sun; install", "[1 0]"},
		"a job cannot know it": {"publish v1 --window=sun; install; set 1 sealed", "[0 0]"},
		"an earlier version":   {"publish v1; publish v2; publish v3; install", "[0 1]"},
	})
}

func TestOlderProgramsAreNamedOnce(t *testing.T) { // R53
	question := func(tm *team) (counts []int) {
		for _, selector := range []string{"site=x,!ring", "site in (x,y,z)"} {
			counts = append(counts, len(SelectorNotes(tm.r, tm.newRevision("v2", &history.Body{Machines: history.Selection{Selector: selector}}))))
		}
		return append(counts, len(LabelEntryNotes(tm.r, tm, []string{"site=x"})), len(LabelEntryNotes(tm.r, tm, []string{"a"})))
	}
	ask(t, "", question, stories{
		"the first use":     {"publish v1 --each=a:1", "[1 0 1 0]"},
		"the second":        {"publish v1 site=x,role --each=site=y:1", "[0 0 0 0]"},
		"a job cannot tell": {"publish v1; set 1 sealed", "[0 0 1 0]"},
	})
}
