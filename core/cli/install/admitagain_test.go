package install

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
)

func TestStaleDirectoryReadmitsNoMachine(t *testing.T) { // R57
	depot := httptest.NewTLSServer(http.NotFoundHandler())
	defer depot.Close()

	env := map[string]string{"HOME": t.TempDir()}
	plane := statetest.NewPlaneInDepotTeam(t, env["HOME"], depot.URL)
	c := factory.CallOf(&command.Call{Stderr: command.NewText(io.Discard), Getenv: func(name string) string { return env[name] }})
	if err := c.Factory.UpdateTeamSettings(plane, plane.Team(), func(choice *localstate.TeamSettings) { choice.Dir = plane.Team().Dir }); err != nil {
		t.Fatal(err)
	}
	c.Factory.RefetchTeam(plane)

	_, err := newReadmitter(t.Context(), c, statetest.ClientWithMachine(t, wire.Machine{}))
	if err == nil || !strings.Contains(err.Error(), "cannot check whether a colleague has deleted") {
		t.Errorf("got %v, want a refusal because the fetch failed", err)
	}
}
