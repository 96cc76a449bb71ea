package main

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/world"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/conformance"
)

// The faults "mortal" and "content" fail only after half a minute, so TestPluginTestOnHost covers them.
func TestConformanceFindsFaultsThatLoseMachines(t *testing.T) { // R4, R29
	for fault, want := range map[string]string{
		"none":      "",
		"frozen":    "changed service files take effect",
		"stale":     "a changed reference to a script takes effect",
		"forgetful": "the service would start at boot",
		"manual":    "the service would start at boot",
		"transient": "the service would start at boot",
	} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			w := world.New(t, "agent")
			env := w.Env(sdk.Description{Name: "bad-" + fault})
			env.Spec.Name = filepath.Base(w.Dir)
			t.Cleanup(func() {
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				defer cancel()
				service{}.Stop(ctx, w.Host, env.Spec)
				os.Remove("/dev/shm/" + env.Spec.Name)
			})

			var failed conformance.Check
			for _, c := range conformance.Service(t.Context(), service{fault}, env) {
				if !c.OK && failed.Name == "" {
					failed = c
				}
			}
			if failed.Name != want {
				t.Errorf("the first failure is %+v, want %q", failed, want)
			}
		})
	}
}
