package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/filelock"
)

// lockDataDir makes sure that only one agentd uses the data directory.
func (a *Agent) lockDataDir(ctx context.Context) (func(), error) {
	// Retry for a few seconds: an exiting agentd may still hold the lock, or the host may be temporarily out of
	// file descriptors.
	deadline := time.Now().Add(8 * time.Second)
	path := filepath.Join(a.Dirs.Data, agentpath.LockFile)
	f, err := openLock(path)
	for isOutOfDescriptors(err) && time.Now().Before(deadline) {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
		f, err = openLock(path)
	}
	if err != nil {
		// agentd must run even without the lock, for example if the disk is full (R29).
		a.Log.Warn("cannot open the lock file; continuing without it", "error", err)
		return func() {}, nil
	}

	err = filelock.WaitLock(ctx, f, time.Until(deadline), 100*time.Millisecond)
	switch {
	case errors.Is(err, filelock.ErrHeld):
		f.Close()
		return nil, ErrAlreadyRunning
	case err != nil && errors.Is(err, ctx.Err()):
		f.Close()
		return nil, err
	case err != nil:
		a.Log.Warn("cannot lock the data directory; continuing without a lock", "error", err)
		return func() { f.Close() }, nil
	}

	os.WriteFile(path, fmt.Appendf(nil, "%d\n", os.Getpid()), 0o600) // only people read it
	a.dataDirLock = f
	a.lockedDataDir, _ = os.Open(a.Dirs.Data) // kept open so that its inode number cannot be reused
	return func() { f.Close(); a.lockedDataDir.Close() }, nil
}

func isOutOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// ErrAlreadyRunning means that another agentd uses the data directory.
var ErrAlreadyRunning = errors.New("another agentd is using this data directory")

// openLock opens the lock file for reading, because a file that is open for writing prevents a read-only remount. Only
// NFS needs write access for an exclusive lock (flock(2)).
func openLock(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|os.O_CREATE, 0o600)
	if err != nil || !errors.Is(filelock.TryLock(f), syscall.EBADF) {
		return f, err
	}
	f.Close()
	return os.OpenFile(path, os.O_RDWR, 0)
}
