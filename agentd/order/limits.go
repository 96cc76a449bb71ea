package order

import (
	"time"

	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
)

// confine returns a NotStarted error unless the signer may give this order, and then applies order.Confine.
func confine(o *wire.Order, by wire.Signer) error {
	if order.WithinLimits(by, o) != nil {
		return refused(wire.OrderNotAllowed)
	}
	order.Confine(by, o)
	return nil
}

// checkUntil returns a NotStarted error if the signer's time has run out. The signer chooses the time in its order, so
// only the machine's clock counts. The machine starts no order while that clock differs from the plane's.
func checkUntil(by wire.Signer, now time.Time) error {
	if by.Expired(now) {
		return refused(wire.OrderSignerExpired)
	}
	return nil
}

// ownerOf returns the value of Entry.Signer for an order of this signer.
func ownerOf(by wire.Signer) string {
	if by.Confined() {
		return by.Fingerprint
	}
	return ""
}
