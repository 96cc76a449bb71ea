package planeclient

import (
	"encoding/json"
	"net/http"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
)

func TestPlaneWithoutLevelIsTooOld(t *testing.T) {
	for _, c := range []struct {
		name, header string
		status       int
		isTooOld     bool
	}{
		{"this release", wire.CurrentLevel.String(), http.StatusOK, false},
		{"a missing object", wire.LevelContent.String(), http.StatusNotFound, false},
		{"an old plane's answer", "", http.StatusOK, true},
		{"an old plane's refusal", "", http.StatusBadRequest, true},
		{"a gateway's refusal", "", http.StatusForbidden, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			plane := client(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				w.Header().Set(wire.HeaderLevel, c.header)
				w.WriteHeader(c.status)
				json.NewEncoder(w).Encode(wire.Machines{Schema: wire.SchemaMachines, Paged: true, Machines: []wire.Machine{}})
			})

			if _, err := plane.Machines(t.Context(), wire.MachineFilter{}); (fault.CodeOf(err) == tooold.CodePlane) != c.isTooOld {
				t.Errorf("got %v; want too old: %t", err, c.isTooOld)
			}
		})
	}
}
