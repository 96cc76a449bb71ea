package history_test

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestSelfAssignedNameSelectsNoRelease(t *testing.T) { // R48
	for label, want := range map[string]bool{"site": true, naming.UnconfirmedLabel: false} {
		r := historytest.NewRelease("v1 good")
		m := &history.Machine{ID: wire.NewMachineID(), Name: "web", Labels: map[string]string{label: naming.UnconfirmedNameValue}}
		r.Machines = append(r.Machines, m)
		body := *r.Latest().Content
		body.Machines = history.Selection{Names: []string{"web"}}
		r.SetBody(r.Latest(), body)
		if got := r.Latest().Selects(m); got != want {
			t.Errorf("label %s: got selected %t, want %t", label, got, want)
		}
	}
}
