package outputupload

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/contrib/test/flushtest"
)

func TestUploadFlushesItsPosition(t *testing.T) { // R39, R47
	for _, c := range []struct {
		name       string
		unfinished bool
		want       string
	}{
		{"checkpoint", false, shim.UploadFile},
		{"output that continues after a reboot", true, shim.SpoolDir},
	} {
		t.Run(c.name, func(t *testing.T) {
			flushtest.Run(t, func(disk *flushtest.Disk) {
				synctest.Test(t, func(t *testing.T) {
					disk.Watch(filepath.Dir(t.TempDir())) // the parent of the session's directory
					m := newMachine(t, 0)
					if c.unfinished {
						must(t, os.MkdirAll(filepath.Join(m.dir, shim.PhasesDir), 0o700))
						must(t, os.WriteFile(filepath.Join(m.dir, shim.SavedConfigFile), nil, 0o600))
					}

					m.after(time.Minute, func() { m.print("one ") })
					m.want("one ", true)
					disk.Require(filepath.Join(m.dir, c.want))
				})
			})
		})
	}
}
