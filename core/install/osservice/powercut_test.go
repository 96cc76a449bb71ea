package osservice

import (
	"os"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/plugin/localhost"
	"fleet.example/fleet/plugins/sdk"
)

func TestFilesOfServiceManagerAreFlushed(t *testing.T) { // R6
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		if err := os.WriteFile(dir+"/unit", []byte("unit"), 0o600); err != nil {
			t.Fatal(err)
		}

		h := &localhost.Host{HostFacts: sdk.Facts{Phase: sdk.PhaseChange, Home: dir, DataDir: dir}}
		if err := SyncFileSystems(t.Context(), h); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir + "/unit")
	})
}
