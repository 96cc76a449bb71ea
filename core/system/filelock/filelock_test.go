package filelock

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// openTwice opens one file twice. The two exclude each other as two processes would.
func openTwice(t *testing.T) (first, second *os.File) {
	path := filepath.Join(t.TempDir(), "lock")
	open := func() *os.File {
		f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	return open(), open()
}

func TestSharedLockExcludesOnlyExclusiveLock(t *testing.T) {
	first, second := openTwice(t)
	if err := TryLockShared(first); err != nil {
		t.Fatal(err)
	}
	if err := TryLockShared(second); err != nil {
		t.Errorf("second shared lock: %v", err)
	}
	if err := TryLock(second); !errors.Is(err, ErrHeld) {
		t.Errorf("exclusive lock: got %v, want ErrHeld", err)
	}
}

func TestWait(t *testing.T) {
	const never = time.Hour
	for name, c := range map[string]struct {
		release, cancel time.Duration
		want            error
		took            time.Duration
	}{
		"holder releases": {release: 2500 * time.Millisecond, cancel: never, took: 3 * time.Second},
		"timeout":         {release: never, cancel: never, want: ErrHeld, took: 10 * time.Second},
		"context ends":    {release: never, cancel: 1500 * time.Millisecond, want: context.DeadlineExceeded, took: 1500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				holder, waiter := openTwice(t)
				if err := TryLock(holder); err != nil {
					t.Fatal(err)
				}
				defer time.AfterFunc(c.release, func() { holder.Close() }).Stop()

				ctx, cancel := context.WithTimeout(t.Context(), c.cancel)
				defer cancel()

				start := time.Now()
				err := WaitLock(ctx, waiter, 10*time.Second, time.Second)
				if took := time.Since(start); !errors.Is(err, c.want) || took != c.took {
					t.Errorf("got %v after %s, want %v after %s", err, took, c.want, c.took)
				}
			})
		})
	}
}

func TestWaitReturnsOtherErrorsAtOnce(t *testing.T) {
	f, _ := openTwice(t)
	f.Close()
	if err := WaitLock(t.Context(), f, time.Hour, time.Hour); err == nil || errors.Is(err, ErrHeld) {
		t.Errorf("a closed file: got %v", err)
	}
}
