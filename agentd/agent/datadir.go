package agent

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"

	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/wire"
)

// errReplaced ends an agent whose data directory belongs to a new installation.
var errReplaced = errors.New("the data directory was deleted and installed again")

// replaced reports whether the data directory was deleted, and a new installation has its path. This
// process's lock then keeps no second agent out. An unmounted directory does not count, and neither
// does a lock file that was deleted alone (R29).
func (a *Agent) replaced() bool {
	var lock syscall.Stat_t
	if a.lockFile == nil || syscall.Fstat(int(a.lockFile.Fd()), &lock) != nil || lock.Nlink > 0 {
		return false
	}
	was, wasErr := a.lockedDir.Stat()
	is, isErr := os.Stat(a.Dirs.Data)
	_, err := os.Stat(filepath.Join(a.Dirs.Data, place.InstallationFile))
	return errors.Join(wasErr, isErr, err) == nil && !os.SameFile(was, is)
}

// diskBlocker returns the blocker for the result of a write to the data directory, or nil. The probes
// rely on statfs(2), which shows neither a quota nor that ext4 refuses writes after an error.
func diskBlocker(data string, err error) *wire.Blocker {
	b := &wire.Blocker{Code: "disk_floor", Severity: wire.SeverityBlock}
	switch {
	case errors.Is(err, syscall.EDQUOT):
		b.Detail, b.Remedy = "the disk quota for "+data+" is used up", "delete files of the account, or raise its quota"
	case errors.Is(err, syscall.EROFS):
		b.Detail, b.Remedy = "the file system of "+data+" is mounted read-only", "check the disk for errors, then remount the file system writable"
	default:
		return nil
	}
	return b
}
