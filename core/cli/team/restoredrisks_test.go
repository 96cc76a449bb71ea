package team

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/cli/people"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/localstate/statetest"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestBackupWithoutMachinesIsRiskIfOthersCanRemove(t *testing.T) { // R54
	dana := teamdir.Person{Name: "dana", Admin: true, ReaderAgeKeys: []string{"laptop"}}
	for _, c := range []struct {
		name     string
		people   []teamdir.Person
		machines int
		isRisk   bool
	}{
		{"a sole administrator", []teamdir.Person{dana, {Name: "ira", ReaderAgeKeys: []string{"a", "b"}}}, 0, false},
		{"another administrator", []teamdir.Person{dana, {Name: "mo", Admin: true}}, 0, true},
		{"another workstation", []teamdir.Person{{Name: "dana", Admin: true, ReaderAgeKeys: []string{"laptop", "desktop"}}}, 0, true},
		{"a machine can tell", []teamdir.Person{dana, {Name: "mo", Admin: true}}, 1, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			plane := statetest.NewPlaneInTeam(t)
			plane.Team().People = c.people
			for _, isSetup := range []bool{true, false} {
				var said strings.Builder
				call := &command.Call{Stderr: command.NewText(&said), Getenv: func(string) string { return "" }}
				r := &serverReopening{call: factory.CallOf(call), plane: plane, loginOptions: &people.LoginOptions{TreatEmptyBackupAsRisk: isSetup},
					restoreInfo: team.RestoreInfo{RepairingMember: "dana"}, machineWitnesses: team.Witnesses{EverCheckedInCount: c.machines}}

				err := r.checkEmptyBackupRisk()
				if (err != nil) != (c.isRisk && isSetup) || (said.Len() > 0) != (c.isRisk && !isSetup) {
					t.Errorf("in fleet setup: %t; got the error %v and the warning %q", isSetup, err, &said)
				}
			}
		})
	}
}
