package tarfiles

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestExtractedFileIsFlushed(t *testing.T) {
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		if err := WriteFileDurably(dir+"/file", strings.NewReader("content")); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir + "/file")
	})
}
