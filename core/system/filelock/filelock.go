// Package filelock takes advisory locks on open files with flock(2). It must not know what a lock protects.
//
// A lock belongs to the open file. Closing the file releases it, and so does the death of the process. The caller
// opens the file, because callers differ in the flags that they need.
package filelock

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"
)

// ErrHeld means that the file is locked through another open file. Any other error from this package, except that
// of a context, means that the file cannot be locked at all, for example on some network file systems.
var ErrHeld error = syscall.EWOULDBLOCK

// TryLock takes the exclusive lock on f. It does not wait.
func TryLock(f *os.File) error { return tryLock(f, syscall.LOCK_EX) }

// TryLockShared takes a shared lock on f. It does not wait.
func TryLockShared(f *os.File) error { return tryLock(f, syscall.LOCK_SH) }

func tryLock(f *os.File, kind int) error {
	for {
		err := syscall.Flock(int(f.Fd()), kind|syscall.LOCK_NB)
		if err != syscall.EINTR {
			return err
		}
	}
}

// WaitLock takes the exclusive lock on f. While the lock is held, WaitLock tries again at the given interval, because a
// blocking flock(2) cannot be cancelled. It returns ErrHeld after the timeout, and the context's error if the
// context ends first. It always tries once.
func WaitLock(ctx context.Context, f *os.File, timeout, interval time.Duration) error {
	deadline := time.Now().Add(timeout)
	for {
		err := TryLock(f)
		if !errors.Is(err, ErrHeld) || !time.Now().Before(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(interval):
		}
	}
}
