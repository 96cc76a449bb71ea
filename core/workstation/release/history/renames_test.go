package history_test

import (
	"fmt"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestVersionFollowsRenamedMachines(t *testing.T) { // R53
	for name, c := range map[string]struct {
		selection  string
		first      string // the new names of the machines a and b
		second     string
		replacedBy string // the label of the first machine
		deleted    bool   // the first machine, whose name is then that of its place
		withoutIDs bool
		newEntries bool
		want       string
	}{
		"unchanged":                 {selection: "/a", first: "a", second: "b", want: "a: [a]"},
		"renamed":                   {selection: "/a", first: "x", second: "b", want: "x: [x]"},
		"former name is taken":      {selection: "/a", first: "x", second: "a", want: "x: [x]"},
		"exception":                 {selection: "//a", first: "x", second: "b", want: "all except x: [b]"},
		"pattern":                   {selection: "/a*", first: "x", second: "b", want: "a*: []"},
		"replaced":                  {selection: "/a", first: "old", second: "a", replacedBy: "a", want: "a: [a]"},
		"replacement renamed":       {selection: "/a", first: "old", second: "x", replacedBy: "x", want: "x: [x]"},
		"former exception is taken": {selection: "//a", first: "x", second: "a", want: "all except x: [a]"},
		"reinstalled":               {selection: "/a", first: "a", second: "a", deleted: true, want: "a: [a]"},
		"renamed and deleted":       {selection: "/a", first: "x", second: "a", deleted: true, want: "x: []"},
		"exception is reinstalled":  {selection: "//a", first: "x", second: "x", deleted: true, want: "all except x: []"},
		"older publisher":           {selection: "/a", first: "x", second: "b", withoutIDs: true, want: "a: []"},
		"entries keep names":        {selection: "/a", first: "x", second: "b", newEntries: true, want: "a: []"},
	} {
		first, second := &history.Machine{ID: "m_1", Name: "a"}, &history.Machine{ID: "m_2", Name: "b"}
		r := &history.Release{Name: "till", Rights: historytest.Rights, TeamMachines: []*history.Machine{first, second}}
		body := history.Body{Work: orderspec.Work{Argv: []wire.Exact{"deploy"}}, Machines: selection(c.selection)}
		v, err := r.NewRevision("v1", "member", &body, historytest.Now)
		if err != nil {
			t.Fatal(err)
		}

		first.Name, second.Name = c.first, c.second
		if c.replacedBy != "" {
			first.Labels = map[string]string{"replaced-by": c.replacedBy}
		}

		if c.deleted {
			r.TeamMachines = r.TeamMachines[1:]
			r.SuccessorNameByID = map[string]string{first.ID: first.Name}
		}

		if c.withoutIDs {
			body.MachineIDsByName = nil
		}

		v.OnlyNewEntries = c.newEntries
		r.SetAndValidateBody(v, body)
		if got := fmt.Sprintf("%s: %v", v.Selection(), history.NamesOf(history.Filter(r.TeamMachines, v.Selects))); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
