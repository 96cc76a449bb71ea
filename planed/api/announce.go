package api

import (
	"context"
	"time"
)

const (
	// announceTimeout is how long a check-in waits for the store's word on a machine's queue (R17).
	announceTimeout = time.Second
	// maxQueueReads limits how many check-ins read a queue at once.
	maxQueueReads = 64
)

// shouldAnnounceOrder reports whether the answer to a check-in should make a machine with waiting orders claim. If the store does
// not tell in time, it returns true, because a needless claim costs only a request.
func (a *API) shouldAnnounceOrder(ctx context.Context, machine string, now time.Time) bool {
	select {
	case a.orderQueueReadSlots <- struct{}{}:
	default:
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()

	answer := make(chan bool, 1)
	// A read of plane.db cannot be interrupted, so it can outlast the check-in. Closing the store waits for it.
	go func() {
		announces := true
		defer func() {
			recover() // a damaged page panics; the machine's claim meets the same page, and its handler logs that
			<-a.orderQueueReadSlots
			answer <- announces
		}()
		should, err := a.Store.ShouldAnnounceOrder(ctx, machine, now)
		announces = should || err != nil
	}()

	select {
	case announces := <-answer:
		return announces
	case <-ctx.Done():
		return true
	}
}
