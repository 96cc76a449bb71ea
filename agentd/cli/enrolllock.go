package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/lock"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/filelock"
)

// enrollLock keeps installs, updates, uninstalls and other enrollments away from the data directory. It holds the
// lock that all of these share. It also holds enroll.lock, the only lock that a released `agentd enroll` takes.
type enrollLock struct {
	dataDir          string
	enrollLockFile   *os.File
	holdsInstallLock bool // this process holds the shared lock
}

// lockForEnroll takes both locks. Like an install, it does not wait.
func lockForEnroll(ctx context.Context, data string) (*enrollLock, error) {
	f, err := os.OpenFile(filepath.Join(data, "enroll.lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("cannot lock the data directory: %w", err)
	}

	if err := filelock.TryLock(f); err != nil {
		f.Close()
		return nil, lockError(err, data)
	}

	if err := lock.Try(ctx, data); err != nil {
		f.Close()
		return nil, err
	}

	return &enrollLock{dataDir: data, enrollLockFile: f, holdsInstallLock: true}, nil
}

// lockError explains a flock(2) error. Only ErrHeld means that another process holds the lock. The call can
// also fail because the file system, such as a network mount, does not support locks.
func lockError(err error, data string) error {
	if errors.Is(err, filelock.ErrHeld) {
		return fault.New(fault.Refused, wire.CodeConflict, "another agentd enroll is running in %s", data)
	}
	return fmt.Errorf("cannot lock the data directory %s: %w", data, err)
}

// releaseDuring frees the shared lock while child() runs a program that takes this lock itself. The program must be the
// holder, because it keeps running if this process is killed. Afterwards releaseDuring takes the lock again. It calls
// waiting() if an install has got the lock in between.
func (l *enrollLock) releaseDuring(ctx context.Context, child func() error, waiting func()) error {
	if err := lock.Release(l.dataDir); err != nil {
		return fmt.Errorf("cannot unlock the data directory: %w", err)
	}
	l.holdsInstallLock = false
	if err := child(); err != nil {
		return err
	}
	err := lock.RetryWhileHeld(ctx, func() error { return lock.Try(ctx, l.dataDir) }, waiting)
	l.holdsInstallLock = err == nil
	return err
}

func (l *enrollLock) release() {
	if l.holdsInstallLock {
		lock.Release(l.dataDir) // if this fails, the lock ends with this process
	}
	l.enrollLockFile.Close()
}
