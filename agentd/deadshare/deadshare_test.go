package deadshare

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestDeadShareCostsOneWaitAndOneThread(t *testing.T) { // R43
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int32
		returned := make(chan struct{})
		fromShare := func(string) (string, error) {
			reads.Add(1)
			<-returned
			return "shared", nil
		}

		begun := time.Now()
		for range 3 {
			if _, err := Read("/share/file", fromShare); !errors.Is(err, ErrHung) {
				t.Errorf("got error %v, want ErrHung", err)
			}
		}
		if took := time.Since(begun); took != Timeout || reads.Load() != 1 {
			t.Errorf("got %d reads in %v, want one in %v", reads.Load(), took, Timeout)
		}
		if got, err := Read("/local", func(path string) (string, error) { return path, nil }); got != "/local" {
			t.Errorf("another file: got %q and error %v", got, err)
		}

		close(returned)
		synctest.Wait()
		if got, err := Read("/share/file", fromShare); got != "shared" {
			t.Errorf("after the share returned: got %q and error %v", got, err)
		}
	})
}
