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

// progressed is the error of an attempt that has brought a transfer further than all attempts before it.
type progressed struct{ error }

func (p progressed) Unwrap() error { return p.error }

// Progressed reports whether a failed attempt has made progress that the next one keeps.
func Progressed(err error) bool { return errors.As(err, new(progressed)) }

// passing reports whether a later attempt can succeed although nobody changes anything.
func passing(err error) bool {
	refusal, refused := errors.AsType[*Refusal](err)
	if !refused {
		return errors.Is(err, ErrUnreachable)
	}
	return refusal.Passing()
}

// persist repeats an attempt until it succeeds, the depot gives a final answer, or no attempt has made progress for as
// long as stallTimeout. After progress, the next attempt follows at once.
func persist(ctx context.Context, stallTimeout time.Duration, attempt func() error) error {
	delays := backoff.Delays{First: 250 * time.Millisecond, Limit: 30 * time.Second}
	var deadline time.Time
	for {
		err := attempt()
		if deadline.IsZero() || Progressed(err) {
			deadline = time.Now().Add(stallTimeout)
		}

		switch {
		case !passing(err) || ctx.Err() != nil || time.Now().After(deadline):
			return err
		case Progressed(err):
			delays.Reset()
		case delays.Wait(ctx) != nil:
			return ctx.Err()
		}
	}
}
