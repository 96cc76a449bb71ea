package release

import (
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/protocol/wire"
)

func TestHealthCheckIsFlushed(t *testing.T) { // R51
	flushtest.Run(t, func(disk *flushtest.Disk) {
		k := &Keeper{ChecksDir: disk.Watch(t.TempDir())}
		check := &HealthScript{Script: []byte("true"), Argv: []wire.Exact{"check"}}
		if err := k.storeHealthScript("s_1", check); err != nil {
			t.Fatal(err)
		}
		disk.Require(k.ChecksDir, k.HealthScriptPath("s_1", check))
	})
}
