package order

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// joinPollInterval leaves over a third of the plane's rate limit to the machine's other requests.
const joinPollInterval = 4 * time.Second

// withJoinPoll shortens the delay before the next claim of a machine that has just joined.
func (r *Runner) withJoinPoll(delay time.Duration, offer *wire.OrderOffer) time.Duration {
	if r.WantsJoinPolls == nil || !r.WantsJoinPolls() {
		r.sawOverload = false // the machine may join again
		return delay
	}

	isAnswered := offer.SupportsBatches // false after a rejection
	if r.sawOverload || !isAnswered {
		return delay
	}
	return min(delay, joinPollInterval)
}

// isOverload reports whether a request failed because the plane has too much to do (R19).
func isOverload(err error) bool {
	var r interface{ IsOverload() bool }
	if errors.As(err, &r) && r.IsOverload() {
		return true
	}
	return errors.Is(err, context.DeadlineExceeded)
}
