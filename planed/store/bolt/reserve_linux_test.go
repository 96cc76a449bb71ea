//go:build !portable

package bolt

import (
	"os"
	"path/filepath"
	"testing"
)

func TestExportReserveFollowsSizeOfLog(t *testing.T) {
	r := diskReserve{exportPath: filepath.Join(t.TempDir(), "export.reserve")}
	for _, needed := range []int64{1 << 20, 4 << 20, 1 << 20} {
		r.resizeExportFile(needed)
		if file, err := os.Create(r.exportPath + ".probe"); err != nil || preallocate(file, 0, 1) != nil || file.Close() != nil {
			t.Skip("this file system cannot preallocate")
		}
		if got := allocatedBytes(r.exportPath); got < needed || got > 2*needed {
			t.Errorf("got %d bytes, want about %d", got, needed)
		}
	}
}
