package activitylog

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestShortenedRecordIsFlushed(t *testing.T) {
	flushtest.Run(t, func(disk *flushtest.Disk) {
		r := &Recorder{Path: disk.Watch(t.TempDir()) + "/activity"}
		if err := r.replaceFile(strings.NewReader("line\n")); err != nil {
			t.Fatal(err)
		}
		disk.Require(r.Path)
	})
}
