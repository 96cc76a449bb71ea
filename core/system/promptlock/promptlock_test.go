package promptlock

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestPromptsTakeTurnsAndLeaveNoFile(t *testing.T) {
	path := t.TempDir() + "/lock"
	synctest.Test(t, func(t *testing.T) {
		var open atomic.Int32
		var prompts sync.WaitGroup
		for range 5 {
			prompts.Go(func() {
				release, err := lock(t.Context(), path)
				if err != nil {
					t.Error(err)
					return
				}
				defer release()
				if open.Add(1) > 1 {
					t.Error("two prompts are open")
				}
				<-time.After(time.Second)
				open.Add(-1)
			})
		}

		prompts.Wait()
	})

	if _, err := os.Lstat(path); err == nil {
		t.Error("the lock file is left")
	}
}

func TestInterruptEndsWaitForTurn(t *testing.T) {
	path := t.TempDir() + "/lock"
	release, err := lock(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := lock(ctx, path); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestPromptGoesOnWithoutLockFile(t *testing.T) {
	if _, err := lock(t.Context(), t.TempDir()+"/missing/lock"); err != nil {
		t.Error(err)
	}
}
