package install

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
)

func TestRestoreReplacesOnlyMachineOfLostHost(t *testing.T) { // R54
	old, added := wire.Machine{ID: wire.NewMachineID(), Name: "box"}, wire.Machine{ID: wire.NewMachineID(), Name: "box"}
	onServer, elsewhere := &restoredServer{[]string{old.ID}}, new(restoredServer)
	for _, c := range []struct {
		name               string
		server             *restoredServer
		silence            time.Duration // 0 if the machine is not in the backup
		replaces, hasHints bool
	}{
		{"lost", onServer, time.Hour, true, false},
		{"lost, and not in the backup", onServer, 0, true, false},
		{"it survived", onServer, time.Second, false, true},
		{"it survived, and has a link", onServer, time.Second, false, true},
		{"offline elsewhere", elsewhere, time.Hour, false, true},
		{"elsewhere, and not in the backup", elsewhere, 0, false, true},
		{"install --replace, and not at the plane", nil, 0, false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			atPlane := old
			atPlane.Presence, atPlane.Lifecycle.LastSaidState = wire.Present, new(wire.ReportedRunning)
			atPlane.LastCheck = &wire.Time{Time: time.Now().Add(-c.silence - time.Hour)} // the plane's clock is behind
			atPlane.LastCheckAgeS = new(c.silence.Seconds())
			client := statetest.ClientWithHandler(t, func(w http.ResponseWriter, r *http.Request) {
				if c.silence > 0 && r.URL.Path == wire.PathMachines {
					json.NewEncoder(w).Encode(wire.Machines{Schema: wire.SchemaMachines, Machines: []wire.Machine{atPlane}})
				} else if c.silence == 0 {
					w.WriteHeader(http.StatusNotFound)
					json.NewEncoder(w).Encode(wire.Error{Error: wire.ErrorDetail{Code: wire.CodeNotFound}})
				}
			})

			replaces, said := false, ""
			r := machineReplacer{plane: statetest.NewPlaneInTeam(t, old), client: client, restoredServer: c.server}
			r.catchUp = new(releasecmd.CatchUp)
			r.confirm = func(context.Context, ...string) (bool, error) {
				replaces = true
				return false, nil
			}
			if c.server == nil || strings.HasSuffix(c.name, "has a link") {
				r.linksBeforeInstall = []localstate.Link{{MachineID: old.ID, MachineName: "box", Host: "server"}}
			}

			o := install.Options{Host: "server", MachineName: "box", MoveFromOtherPlane: c.server == nil}
			err := r.resolveNameClashes(t.Context(), added, o, func(f string, args ...any) { said += fmt.Sprintf(f, args...) })
			if err != nil || replaces != c.replaces || strings.Contains(said, "fleet rename "+added.ID+" box") != c.hasHints {
				t.Errorf("got %v, a replacement: %t, and the notes %q", err, replaces, said)
			}
		})
	}
}
