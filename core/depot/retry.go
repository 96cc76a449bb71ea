package depot

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/system/backoff"
)

// How long a transfer goes on without progress. A person who is present can repeat it.
const (
	userStallTimeout    = 2 * time.Minute
	machineStallTimeout = 15 * time.Minute
)

// partialProgressError is the error of an attempt that has brought a transfer further than all attempts before it.
type partialProgressError struct{ error }

func (p partialProgressError) Unwrap() error { return p.error }

// MadeProgress reports whether a failed attempt has made progress that the next one keeps.
func MadeProgress(err error) bool { return errors.As(err, new(partialProgressError)) }

// isTransient reports whether a later attempt can succeed although nobody changes anything.
func isTransient(err error) bool {
	refusal, refused := errors.AsType[*Refusal](err)
	if !refused {
		return errors.Is(err, ErrUnreachable)
	}
	return refusal.IsTransient()
}

// retryUntilStalled repeats an attempt until it succeeds, the depot gives a final answer, or no attempt has made progress for as
// long as stallTimeout. After progress, the next attempt follows at once.
func retryUntilStalled(ctx context.Context, stallTimeout time.Duration, attempt func() error) error {
	delays := backoff.Delays{First: 250 * time.Millisecond, Limit: 30 * time.Second}
	var deadline time.Time
	for {
		err := attempt()
		if deadline.IsZero() || MadeProgress(err) {
			deadline = time.Now().Add(stallTimeout)
		}

		switch {
		case !isTransient(err) || ctx.Err() != nil || time.Now().After(deadline):
			return err
		case MadeProgress(err):
			delays.Reset()
		case delays.Wait(ctx) != nil:
			return ctx.Err()
		}
	}
}
