package files

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/protocol/wire"
)

func TestWritesAreFlushed(t *testing.T) {
	flushtest.Run(t, func(disk *flushtest.Disk) {
		f, dir := newFiles(t)
		disk.Watch(dir)
		if _, err := f.Write(WriteRequest{Path: "a/b/file", Body: strings.NewReader("first"), MakeParents: true}); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir + "/a/b/file")

		inPlace := content("a/b/file", "second")
		inPlace.OnConflict = wire.ConflictInPlace
		if _, err := f.Write(inPlace); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir + "/a/b/file")
	})
}
