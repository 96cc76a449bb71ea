package restore

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/planed/datadir"
)

func TestRestoredPlaneIsFlushed(t *testing.T) { // R55
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := newPlane(t, time.Now())
		part := save(t, dir, openStore(t, dir))

		into := disk.Watch(t.TempDir())
		_, err := RestorePlaneBackup(t.Context(), bytes.NewReader(part), PlaneRestoreOptions{Dir: into, Now: time.Now})
		must(t, err)
		for _, name := range []string{datadir.FileStore, datadir.FilePlane, datadir.FileRootCert} {
			disk.Require(filepath.Join(into, name))
		}
	})
}

func TestReplacedStoreIsFlushed(t *testing.T) { // R55
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		must(t, os.WriteFile(dir+"/copy", []byte("store"), 0o600))
		must(t, Options{Dir: dir}.installStore(t.Context(), dir+"/copy", &Report{}))
		disk.Require(filepath.Join(dir, datadir.FileStore))
	})
}
