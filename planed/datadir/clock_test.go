package datadir

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestStartWithClockTwoYearsAheadDeletesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		began := time.Now()
		if _, err := Init(t.Context(), InitOptions{Dir: dir, URL: "https://plane.example", Owner: "dana", Now: began}); err != nil {
			t.Fatal(err)
		}

		for _, path := range []string{filepath.Join(dir, FileStore), dir} { // the file system has the real clock
			if err := os.Chtimes(path, began, began); err != nil {
				t.Fatal(err)
			}
		}

		// serve runs the store for a while, and counts the invitations that are valid by the right clock.
		serve := func(d time.Duration) int {
			st, err := OpenStore(dir, false)
			if err != nil {
				t.Fatal(err)
			}
			defer st.Close()

			synctest.Sleep(d)
			_, invited, err := st.Persons(t.Context(), began)
			if err != nil {
				t.Fatal(err)
			}

			return len(invited)
		}

		time.Sleep(2 * 365 * 24 * time.Hour)
		for start := range 2 {
			if serve(time.Minute) != 1 {
				t.Fatalf("start %d has deleted the invitation", start+1)
			}
		}
	})
}
