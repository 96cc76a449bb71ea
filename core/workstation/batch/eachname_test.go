package batch

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate/statetest"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestHintForUnnamedMachineProposesUsableName(t *testing.T) {
	const id = "m_22evczzdpajzbgfi53hdlzo33e"
	for _, c := range []struct{ name, calledBy, want string }{
		{"a release uses the ID", id, "NAME"},
		{"it has no name anywhere", "", "NAME"},
		{"it has a name at the plane", "till", "till"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := agreedMachineName(statetest.NewPlaneInTeam(t, wire.Machine{ID: id}), lookup.Machine{ID: id, Name: c.calledBy})
			if got, want := fault.Of(err).Hint, "fleet rename "+id+" "+c.want; !strings.Contains(got, want) {
				t.Errorf("got the hint %q, want %q", got, want)
			}
		})
	}
}
