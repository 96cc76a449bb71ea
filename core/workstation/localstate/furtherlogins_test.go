package localstate

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestFurtherLoginsShareOneBudget(t *testing.T) { // R32
	home := t.TempDir()
	dirs := DirsOf(func(name string) string { return map[string]string{"HOME": home}[name] })

	synctest.Test(t, func(t *testing.T) {
		wantGranted := func(when, host string, want int32) {
			t.Helper()
			var granted atomic.Int32
			var wg sync.WaitGroup
			for range 4 {
				wg.Go(func() {
					if dirs.ReserveFurtherLogin(t.Context(), host) == nil {
						granted.Add(1)
					}
				})
			}
			wg.Wait()
			if granted.Load() != want {
				t.Errorf("%s: %s got %d logins, want %d", when, host, granted.Load(), want)
			}
		}

		wantGranted("at first", "db", 2)
		wantGranted("at first", "web", 2)
		time.Sleep(30 * time.Second)
		wantGranted("after 30 seconds", "db", 0)
		time.Sleep(5 * time.Second)
		wantGranted("after 35 seconds", "db", 2)

		if err := dirs.PauseFurtherLogins(t.Context(), "db"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(furtherLoginPause - time.Minute)
		wantGranted("after a failure", "db", 0)
		wantGranted("after a failure elsewhere", "web", 2)
		time.Sleep(2 * time.Minute)
		wantGranted("after the pause", "db", 2)
	})
}
