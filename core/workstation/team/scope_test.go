package team

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestScopeChoosesMachines(t *testing.T) { // R46
	moor := map[string]string{"site": "moor"}
	machines := []teamdir.Machine{
		{ID: "1", Name: "a", AudienceKey: "a", Labels: moor},
		{ID: "2", Name: "b", AudienceKey: "b"},
		{ID: "3", Name: "deleted", AudienceKey: "c", Labels: moor, Deleted: true},
	}

	job := limitedTo(wire.SignerLimits{FetchDirs: []string{"/srv"}}).Signer
	for on, want := range map[string]string{"a": "a", "a b": "a b", "site=moor": "a", "site!=moor": "b", "!site": "b", "deleted": ""} {
		scope, err := ParseScope("--on", strings.Fields(on))
		if err != nil {
			t.Fatal(err)
		}
		_, chosen, err := scope.RestrictKeys([]wire.Signer{job}, machines)
		if got := strings.ReplaceAll(joinMachineNames(chosen), ",", ""); got != want || (err != nil) != (want == "") {
			t.Errorf("--on %s: got %q and %v", on, got, err)
		}
	}

	for _, key := range []wire.Signer{{}, limitedTo(wire.SignerLimits{ViewOnly: true}).Signer} {
		if _, _, err := (MachineScope{Selector: "site=moor"}).RestrictKeys([]wire.Signer{key}, machines); err == nil {
			t.Errorf("--on is accepted for %+v", key)
		}
	}
}

func TestInvalidScopeIsRefused(t *testing.T) {
	for _, values := range [][]string{nil, {""}, {"a", "site=moor"}, {"a", "!site"}} {
		if _, err := ParseScope("--on", values); err == nil {
			t.Errorf("%q is accepted", values)
		}
	}
}
