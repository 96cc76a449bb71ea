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
		r.TeamMachines = append(r.TeamMachines, m)
		body := *r.LatestVersionChange().OpenedBody
		body.Machines = history.Selection{Names: []string{"web"}}
		r.SetAndValidateBody(r.LatestVersionChange(), body)
		if got := r.LatestVersionChange().Selects(m); got != want {
			t.Errorf("label %s: got selected %t, want %t", label, got, want)
		}
	}
}
