package main

import (
	"testing"

	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/conformance"
	"fleet.example/fleet/plugins/sdk/sdktest"
)

// TestPassesConformanceChecks runs the checks that need no machine. fleet plugin test --host runs the others.
func TestPassesConformanceChecks(t *testing.T) {
	host := sdktest.NewHost()
	env := conformance.ServiceEnv{Description: description, Host: host, Facts: host.Machine, Spec: host.Spec(sdk.ScopeSystem)}
	for _, c := range conformance.Service(t.Context(), runit{}, env) {
		if !c.OK {
			t.Errorf("%s: Detail = %s, want OK = true", c.Name, c.Detail)
		}
	}
}
