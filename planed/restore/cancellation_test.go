package restore

import (
	"context"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// voidedOrder is a store whose only order was cancelled by a restore.
type voidedOrder struct {
	store.Store
	retried, cancelled, dismissed bool
}

func (s *voidedOrder) CancelOrder(context.Context, string, string, string, machine.Requester, time.Time) (*order.Order, error) {
	s.cancelled = true
	o := &order.Order{State: wire.OrderCancelled, Code: wire.OrderPlaneRestored}
	o.Extra.RetriedInLaterRound = s.retried
	return o, nil
}

func (s *voidedOrder) DismissFailedOrders(context.Context, wire.Dismissal, machine.Requester, time.Time) (int, error) {
	s.dismissed = true
	return 1, nil
}

func TestOnlyUsersCancellationWithdrawsOfferToRetry(t *testing.T) { // R55
	for name, c := range map[string]struct {
		action, state, code string
		retried, want       bool
	}{
		"cancelled":          {"order.end", wire.OrderCancelled, "", false, true},
		"replaced":           {"order.end", wire.OrderCancelled, wire.OrderReplaced, false, true},
		"refused, replaced":  {"order.end", wire.OrderRefused, wire.OrderReplaced, false, true},
		"stopped, not begun": {"order.end", wire.OrderCancelled, wire.OrderStopped, false, true},
		"stopped, has run":   {"order.end", wire.OrderDone, wire.OrderStopped, false, false},
		"stopped":            {"order.stop", "", "", false, false},
		"cancelled by fleet": {"order.end", wire.OrderCancelled, wire.OrderOutdated, false, false},
		"expired":            {"order.end", wire.OrderExpired, "", false, false},
		"retried since":      {"order.end", wire.OrderCancelled, "", true, false},
	} {
		st := &voidedOrder{retried: c.retried}
		entry := wire.AuditEntry{Action: c.action, Detail: map[string]string{"state": c.state, "code": c.code}}
		if err := repeatCancellation(t.Context(), st, entry); err != nil || st.dismissed != c.want {
			t.Errorf("%s: got dismissed %t, %v", name, st.dismissed, err)
		}
		if c.action == "order.stop" && st.cancelled {
			t.Errorf("%s: an order that has run was cancelled, which hides its result", name)
		}
	}
}
