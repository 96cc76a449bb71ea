package filecopy

import (
	"errors"
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestCopyIsFlushed(t *testing.T) {
	for name, source := range map[string]string{"file": "file", "tree": "."} {
		t.Run(name, func(t *testing.T) {
			flushtest.Run(t, func(disk *flushtest.Disk) {
				from := t.TempDir()
				write(t, from+"/file", "content", 0o600)

				to := filepath.Join(disk.Watch(t.TempDir()), name)
				o := attempt{from: filepath.Join(from, source), to: to, base: name}.run(t)
				if err := errors.Join(o.sent, o.received); err != nil {
					t.Fatal(err)
				}
				disk.Require(to)
			})
		})
	}
}
