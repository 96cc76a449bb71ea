package workspace

import (
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestWaitForDeadShareEnds(t *testing.T) { // R43
	w := newTestManager(t)
	path := w.create(wire.WorkspaceRequest{Name: "app"}).Path

	const stall = time.Hour
	for _, c := range []struct {
		name               string
		limit, cancelAfter time.Duration
		want               string
	}{
		{"at the limit", time.Minute, 2 * stall, "the directory of workspace app does not respond"},
		{"at a cancel", 0, time.Minute, context.DeadlineExceeded.Error()},
		{"when the share returns", 0, 2 * stall, ""},
		{"when the share returns within the limit", 2 * stall, 2 * stall, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				back := w.lookUpDir(path, func(string) (os.FileInfo, error) {
					time.Sleep(stall)
					return nil, nil
				})
				ctx, cancel := context.WithTimeout(t.Context(), c.cancelAfter)
				defer cancel()

				got := ""
				if _, leave, err := w.LockAndPrepareUnlessHung(ctx, "app", nil, c.limit); err != nil {
					got = err.Error()
				} else {
					leave()
				}
				if got != c.want || w.LockedCount() != 0 {
					t.Errorf("got %q and %d locks, want %q and none", got, w.LockedCount(), c.want)
				}
				<-back
			})
		})
	}
}

func TestCancelEndsWaitForAnotherPreparation(t *testing.T) { // R43
	w := newTestManager(t)
	w.create(wire.WorkspaceRequest{Name: "app", PrepareScript: "echo run >>runs"})
	_, leave, err := w.LockAndPrepare(t.Context(), "app", nil, notStarted)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		w.awaitLockUsers("app", 2)
		cancel()
	}()
	if _, _, err := w.LockAndPrepareUnlessHung(ctx, "app", nil, 0); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}

	leave()
	w.awaitLockUsers("app", 0)
	if runs := w.sh("cat workspaces/app/runs"); runs != "run" {
		t.Errorf("the cancelled caller ran the prepare script: %q", runs)
	}
}

// awaitLockUsers returns when that many goroutines hold the workspace's lock or wait for it.
func (w *testManager) awaitLockUsers(name string, want int) {
	count := func() int {
		w.mu.Lock()
		defer w.mu.Unlock()
		if h := w.locks[name]; h != nil {
			return h.refCount
		}
		return 0
	}

	for deadline := time.Now().Add(time.Minute); count() != want; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			w.t.Errorf("the lock has %d users, want %d", count(), want)
			return
		}
	}
}
