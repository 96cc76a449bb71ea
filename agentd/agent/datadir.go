package agent

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"

	"fleet.example/fleet/agentd/reserve"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// repairRemedySuffix ends the remedy of a blocker that holds ordinary orders.
const repairRemedySuffix = "; without SSH: fleet run MACHINE --repair -- "

// errDataDirReplaced is the error that Run returns if the data directory now belongs to a new installation.
var errDataDirReplaced = errors.New("the data directory was deleted and replaced by a new installation")

// isDataDirReplaced reports whether the data directory was deleted and then recreated by a new installation. If so,
// this process's lock no longer keeps a second agent out. The result is false if the directory was merely
// unmounted, or if only the lock file was deleted (R29).
func (a *Agent) isDataDirReplaced() bool {
	var lock syscall.Stat_t
	if a.dataDirLock == nil || syscall.Fstat(int(a.dataDirLock.Fd()), &lock) != nil || lock.Nlink > 0 {
		return false
	}
	was, wasErr := a.lockedDataDir.Stat()
	is, isErr := os.Stat(a.Dirs.Data)
	_, err := os.Stat(filepath.Join(a.Dirs.Data, agentpath.InstallationFile))
	return errors.Join(wasErr, isErr, err) == nil && !os.SameFile(was, is)
}

// fillDiskReserve keeps room for the journal at its present size. Only the probes' goroutine calls it.
func (a *Agent) fillDiskReserve() {
	var size int64
	for _, name := range []string{agentpath.OrderJournalFile, agentpath.TeamChainFile} {
		if info, err := os.Stat(filepath.Join(a.Dirs.Data, name)); err == nil {
			size += info.Size()
		}
	}
	if err := reserve.Fill(a.Dirs.Data, size); err != nil { // a disk that is full or read-only has a blocker
		a.Log.Debug("cannot fill the reserve for repairs", "error", err)
	}
}

// blockerForWriteError returns a blocker if err, from a write to the data directory, shows an exhausted quota or a
// read-only disk. Otherwise it returns nil. The probes can miss both cases: statfs(2) shows neither quotas
// nor an ext4 file system that has stopped accepting writes after an error.
func blockerForWriteError(data string, err error) *wire.Blocker {
	b := &wire.Blocker{Code: "disk_floor", Severity: wire.SeverityBlock}
	switch {
	case errors.Is(err, syscall.EDQUOT):
		b.Detail, b.Remedy = "the disk quota for "+data+" is used up", "delete some of the account's files, or raise its quota"
	case errors.Is(err, syscall.EROFS):
		b.Detail, b.Remedy = "the file system of "+data+" is mounted read-only", "check the disk for errors, then remount the file system writable"
	default:
		return nil
	}
	b.Remedy += repairRemedySuffix + "COMMAND"
	return b
}
