package planeclient

import (
	"encoding/json"
	"net/http"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
)

func TestPlaneWithoutLevelIsAskedForItsVersionOnce(t *testing.T) {
	for _, c := range []struct {
		name, header, version, wantCode string
		wantQuestions                   int
	}{
		{name: "current", header: wire.CurrentLevel.String()},
		{name: "previous", version: "0.1.0-3559-g0363916ce", wantQuestions: 1},
		{name: "older", version: "0.1.0-3466-g31ac9a2ba", wantCode: tooold.CodePlane, wantQuestions: 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			questions := make(chan bool, 8)
			plane := client(t, func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				w.Header().Set(wire.HeaderLevel, c.header)
				if r.URL.Path == wire.PathVersion {
					questions <- true
					json.NewEncoder(w).Encode(wire.Version{Schema: wire.SchemaVersion, Version: c.version})
					return
				}
				json.NewEncoder(w).Encode(wire.Machines{Schema: wire.SchemaMachines, Paged: true, Machines: []wire.Machine{}})
			})

			for range 2 {
				if _, err := plane.Machines(t.Context(), wire.MachineFilter{}); fault.CodeOf(err) != c.wantCode {
					t.Errorf("got %v, want the code %q", err, c.wantCode)
				}
			}
			if len(questions) != c.wantQuestions {
				t.Errorf("the client asked for the version %d times, want %d", len(questions), c.wantQuestions)
			}
		})
	}
}
