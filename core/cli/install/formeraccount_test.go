package install

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestReplacementNamesAccountThatKeepsTeamKeys(t *testing.T) {
	link := localstate.Link{MachineID: "m_1", Host: "bob@h1", Account: "bob", Scope: "user"}
	for _, c := range []struct {
		name      string
		syncsKeys bool
		link      *localstate.Link
		want      []string
	}{
		{"linked", true, &link, []string{"the account bob", "fleet uninstall bob@h1 --scope user --only-id m_1"}},
		{"no link", true, nil, []string{"fleet uninstall ACCOUNT@HOST --only-id m_1"}},
		{"through sudo", true, new(link.WithSudo()), nil},
		{"the team syncs no keys", false, &link, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := statetest.NewPlaneInTeam(t)
			p.Team().Settings = &teamdir.Settings{SyncAuthorizedKeys: c.syncsKeys}

			said := ""
			warnOfTeamKeysLeft(p, "m_1", c.link, func(format string, args ...any) { said += fmt.Sprintf(format, args...) })
			if c.want == nil && said != "" {
				t.Errorf("got %q, want no warning", said)
			}
			for _, want := range c.want {
				if !strings.Contains(said, want) {
					t.Errorf("got %q, want it to contain %q", said, want)
				}
			}
		})
	}
}
