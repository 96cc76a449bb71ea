//go:build integration

package e2e

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestApprovalThatWasNotRecordedCanBeRepeated(t *testing.T) { // R7
	t.Parallel()
	w := newImageWorld(t)
	h := w.boot(w.flash("k1", "SN-1"))
	w.awaitWaiting("SN-1")
	devices := w.file("devices.csv", "serial,name\nSN-1,kiosk-1\n")

	// A file in the place of this directory stops fleet just after the plane's answer.
	var obstacle string
	w.check(filepath.WalkDir(w.dir, func(path string, _ fs.DirEntry, _ error) error {
		if filepath.Base(path) == "team-chained" {
			obstacle = filepath.Join(filepath.Dir(path), "addresses")
		}
		return nil
	}))
	w.check(os.WriteFile(obstacle, nil, 0o600))
	w.fails(1, "kiosk-1", "approve", "--from", devices, "--yes")
	w.check(os.Remove(obstacle))
	w.awaitErased(h) // it has joined, and no longer asks

	corrected := w.file("corrected.csv", "serial,name\nSN-1,kiosk-2\n")
	w.fails(9, "kiosk-1", "approve", "--from", corrected, "--yes")
	w.approves("--from", devices)
	w.must("fleet", "run", "kiosk-1", "--", "touch", "/etc/ran")
	w.nothing(h, "root", "ls /etc/ran 2>&1 >/dev/null")
}
