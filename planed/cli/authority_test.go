package cli

import (
	"context"
	"errors"
	"testing"

	"fleet.example/fleet/planed/admin"
)

// rootReport is a plane that only reports which machines are behind on its roots.
type rootReport struct {
	admin.Maintenance
	behind admin.Machines
	err    error
}

func (r rootReport) BehindOnRoots(context.Context) (admin.Machines, error) { return r.behind, r.err }

func TestRenewalRequiresEveryMachineOnCurrentRoot(t *testing.T) { // R26
	for name, report := range map[string]rootReport{
		"all current": {},
		"one behind":  {behind: admin.Machines{Count: 1, Names: []string{"kiosk"}}},
		"unknown":     {err: errors.New("cannot read the store")},
	} {
		if err := refuseMachinesBehind(t.Context(), report); (err == nil) != (name == "all current") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
