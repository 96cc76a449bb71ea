package login

import (
	"sync"
	"testing"
	"time"
)

// The race detector does most of the checking.
func TestSweepMayMeetFirstRequest(t *testing.T) {
	limiter := &FailureLimiter{Now: time.Now}
	verifier := &Verifier{Now: time.Now}
	var wg sync.WaitGroup
	wg.Go(limiter.Sweep)
	wg.Go(verifier.SweepExpiredNonces)
	wg.Go(func() { limiter.NetworkDigest("192.0.2.1:1") })
	wg.Go(func() { verifier.NewChallenge() })
	wg.Wait()
	if wait := limiter.RecordFailure("192.0.2.1:1"); wait != 0 || len(limiter.failuresBySource) != 1 {
		t.Errorf("first failure: got a wait of %v and %d sources, want none and one", wait, len(limiter.failuresBySource))
	}
}
