package cli

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/install/lock"
)

// enrollLock keeps installs, updates, uninstalls and other enrollments away from the data directory. It holds the
// lock that all of these share.
type enrollLock struct {
	dataDir          string
	holdsInstallLock bool // this process holds the shared lock
}

// lockForEnroll takes the lock. Like an install, it does not wait.
func lockForEnroll(ctx context.Context, data string) (*enrollLock, error) {
	if err := lock.Try(ctx, data); err != nil {
		return nil, err
	}
	return &enrollLock{dataDir: data, holdsInstallLock: true}, nil
}

// releaseDuring frees the shared lock while child() runs a program that takes this lock itself. The program must be the
// holder, because it keeps running if this process is killed. Afterwards releaseDuring takes the lock again. It calls
// waiting() if an install has got the lock in between.
func (l *enrollLock) releaseDuring(ctx context.Context, waiting func(), child func() error) error {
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
}

func (e *enrollment) noteLockWait() {
	e.Notef("waiting for another install for this account to finish")
}
