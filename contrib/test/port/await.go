package port

import (
	"context"
	"fmt"
	"net"
	"time"
)

// awaitFor limits how long Await waits.
const awaitFor = time.Minute

// Await waits until a program accepts connections at addr.
func Await(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, awaitFor)
	defer cancel()

	retry := time.NewTicker(10 * time.Millisecond)
	defer retry.Stop()

	for {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err == nil {
			return c.Close()
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("nothing accepts connections at %s: %w", addr, err)
		case <-retry.C:
		}
	}
}
