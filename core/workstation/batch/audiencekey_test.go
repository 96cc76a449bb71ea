package batch

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestMissingKeySteps(t *testing.T) {
	outside := wire.MachineSigners{Signers: make([]wire.ReportedSigner, 1)}
	inside := wire.MachineSigners{Signers: outside.Signers, TeamReport: new(wire.TeamReport)}

	for _, c := range []struct {
		name     string
		mode     teamdir.Mode
		hasEntry bool
		report   wire.MachineSigners
		want     string
	}{
		{"installed from outside the team", teamdir.BuiltIn, false, outside, "outside your team"},
		{"a colleague has not saved it", teamdir.BuiltIn, false, inside, "team save"},
		{"its member list is on the way", teamdir.BuiltIn, true, outside, "team save"},
		{"it has not reported yet", teamdir.BuiltIn, false, wire.MachineSigners{}, "team save"},
		{"the team has no chain to report", teamdir.Unchained, false, outside, "team save"},
		{"this workstation is outside", teamdir.NoTeam, false, inside, "join the team"},
		{"nobody has a team", teamdir.NoTeam, false, outside, "host audience"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := missingKeySteps("web", c.mode, c.hasEntry, c.report)[0].Sentence()
			if !strings.Contains(got, c.want) {
				t.Errorf("the first step is %q, want %q", got, c.want)
			}
		})
	}
}
