package shim

import (
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestHungFlushIsAbandoned(t *testing.T) { // R51
	synctest.Test(t, func(t *testing.T) {
		caught := caughtSignals{sigterms: make(chan os.Signal, 1)}
		hangs := func() bool { return false }

		start := time.Now()
		awaitFlush(caught, hangs)
		if got := time.Since(start); got != time.Minute {
			t.Errorf("waited %v, want a minute", got)
		}

		start = time.Now()
		caught.sigterms <- syscall.SIGTERM
		awaitFlush(caught, hangs)
		if got := time.Since(start); got != 0 {
			t.Errorf("waited %v during a shutdown, want no wait", got)
		}
	})
}
