package people_test

import (
	"net/http"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/protocol/wire"
)

// A plane of an earlier release has no unlock-since endpoint and answers 404.
func TestOldPlaneCannotUnlockSince(t *testing.T) {
	p := inprocess.NewPlane(t)
	p.Refuse[wire.PathPersons+"/mo/unlock-since"] = http.StatusNotFound
	if _, errOut, exit := p.Run("person", "unlock", "mo", "--since", "1h"); exit != 9 || !strings.Contains(errOut, "this plane is too old for --since") {
		t.Errorf("exit code %d: %s", exit, errOut)
	}
}
