package machine_test

import (
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestRenameChangesLink(t *testing.T) {
	p := inprocess.NewPlane(t)
	p.State().Links().Save(t.Context(), localstate.Link{Machine: clitest.IDWeb, Name: "web-1", Host: "h"})
	if _, errOut, exit := p.Run("rename", "web-1", "web-9"); exit != 0 {
		t.Fatal(errOut)
	}
	if links, _ := p.State().Links().All(); len(links) != 1 || links[0].Name != "web-9" {
		t.Error(links)
	}
}
