package enroll

import (
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/system/agentpath"
)

func TestPlacedVersionIsFlushed(t *testing.T) { // R6
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir, signers := bundle(t)
		b, err := OpenBundle(dir, signers)
		if err != nil {
			t.Fatal(err)
		}

		data := disk.Watch(t.TempDir())
		disk.RequireBefore(filepath.Join(data, agentpath.CurrentLink), filepath.Join(data, agentpath.VersionsDir))
		if err := b.Install(data, signers); err != nil {
			t.Fatal(err)
		}
		disk.Require(data)
	})
}
