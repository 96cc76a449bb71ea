package batch

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyMatchingCountConfirmsCancellation(t *testing.T) { // R59
	for count, want := range map[int]string{1: wire.OrderWaiting, 2: wire.OrderCancelled, 3: wire.OrderWaiting} {
		orders := []wire.OrderRecord{{State: wire.OrderWaiting}, {State: wire.OrderRunning}, {State: wire.OrderWaiting}}
		markCancelled(orders, count)
		if orders[0].State != want || orders[1].State != wire.OrderRunning || orders[2].State != want {
			t.Errorf("%d cancelled: got %+v, want the waiting orders to be %s", count, orders, want)
		}
	}
}
