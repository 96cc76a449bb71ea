package datadir

import (
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestInitFlushesDirectoriesThatItCreates(t *testing.T) {
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := filepath.Join(disk.Watch(t.TempDir()), "new", "plane")
		if _, err := Init(t.Context(), InitOptions{Dir: dir, URL: "https://fleet.example.org", Owner: "dana", Now: time.Now()}); err != nil {
			t.Fatal(err)
		}
		disk.Require(filepath.Join(dir, FilePlane))
	})
}
