package backup

import (
	"io"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestBackupIsFlushed(t *testing.T) {
	flushtest.Run(t, func(disk *flushtest.Disk) {
		d := Dir{Path: disk.Watch(t.TempDir()), FreeBytes: func(string) (int64, error) { return 1 << 40, nil }}
		must(d.WriteAndPrune(time.Now(), func(w io.Writer) error {
			_, err := io.WriteString(w, "backup")
			return err
		}))
		disk.Require(d.Path, filepath.Join(d.Path, LatestLink))
	})
}
