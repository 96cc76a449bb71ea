package machine_test

import (
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestRenameChangesLink(t *testing.T) {
	p := inprocess.NewPlane(t)
	p.State().Links().Save(t.Context(), localstate.Link{MachineID: clitest.IDWeb, MachineName: "web-1", Host: "h"})
	if _, errOut, exit := p.Run("rename", "web-1", "web-9"); exit != 0 {
		t.Fatalf("rename web-1 web-9: got exit %v, stderr %q; want exit 0", exit, errOut)
	}
	if links, _ := p.State().Links().All(); len(links) != 1 || links[0].MachineName != "web-9" {
		t.Errorf(`All: got %v, want 1 entry and links[0].Name = "web-9"`, links)
	}
}
