//go:build linux

package lab

import (
	"context"
	"fmt"
	"time"
)

const pollInterval = 10 * time.Millisecond

// Poll calls try() until it returns nil. If the context ends first, Poll returns the last error of try(). It pauses
// longer after a slow call, and more so as the wait goes on, so that an expensive try() does not take CPU time from the
// awaited work.
func Poll(ctx context.Context, try func() error) error {
	for factor := time.Duration(8); ; factor = min(factor+2, 32) {
		began := time.Now()
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w (%v)", err, context.Cause(ctx))
		case <-time.After(pollInterval + min(factor*time.Since(began), time.Second)):
		}
	}
}
