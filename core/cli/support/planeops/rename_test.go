package planeops

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
)

func TestRenameSignsOnlyReplacementThatTeamKnows(t *testing.T) { // R48
	id := wire.NewMachineID()
	replacedBy := func(name string) wire.Machine {
		return wire.Machine{ID: id, Labels: map[string]string{naming.ReplacedByLabel: name}}
	}
	client := statetest.ClientWithMachine(t, replacedBy("web"))
	for signed, want := range map[string]bool{"web": true, "db": false} {
		p := statetest.NewPlaneInTeam(t, replacedBy(signed))
		err := relabelReplacedMachines(t.Context(), p, client, "web", "shop")
		got := p.TeamChangeQueue().Has(localstate.TeamChange{Kind: localstate.ChangeLabel, SubjectMachineOrHost: id, NameOrLabelKey: naming.ReplacedByLabel})
		if err != nil || got != want {
			t.Errorf("signed %s: got queued %t, error %v", signed, got, err)
		}
	}
}
