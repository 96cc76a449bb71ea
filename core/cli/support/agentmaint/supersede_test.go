package agentmaint

import (
	"context"
	"testing"

	"fleet.example/fleet/core/workstation/batch"
)

type supersedingChange struct {
	Change
	superseded bool
}

func (c *supersedingChange) CancelEarlierOrders(context.Context, []batch.Target) { c.superseded = true }

func TestInterruptKeepsEarlierOrders(t *testing.T) {
	interrupted, cancel := context.WithCancel(t.Context())
	cancel()

	for ctx, want := range map[context.Context]bool{t.Context(): true, interrupted: false} {
		change := new(supersedingChange)
		(&orderFallbackRun{change: change}).cancelSupersededOrders(ctx, nil)
		if change.superseded != want {
			t.Errorf("with the error %v: superseded is %v, want %v", ctx.Err(), change.superseded, want)
		}
	}
}
