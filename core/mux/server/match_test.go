package server

import (
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestAgentOfAnotherMachineIsRefused(t *testing.T) { // R5
	g := &agentdState{server: &Server{}, machineID: "m_1"}
	for machine, want := range map[string]string{"m_1": "", "m_2": "row_mismatch"} {
		if _, err := g.verifyIdentity(&wire.Identity{MachineID: machine, ConfirmedRow: &wire.ConfirmedRecord{MachineID: machine}}); fault.CodeOf(err) != want {
			t.Errorf("%s: got %v, want code %q", machine, err, want)
		}
	}
}
