package order

import (
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
)

// applySignerLimits returns a NotStartedError unless the signer may give this order, and then applies
// orderformat.RewriteForLimitedKey.
func applySignerLimits(o *wire.Order, by wire.Signer) error {
	if orderformat.CheckSignerLimits(by, o) != nil {
		return refusedError(wire.OrderNotAllowed)
	}
	orderformat.RewriteForLimitedKey(by, o)
	return nil
}

// checkSignerExpiry returns a NotStartedError if the signer's time has run out. The time in the order does not count, because
// the signer chooses it.
func checkSignerExpiry(by wire.Signer, now Clocks) error {
	if by.Limits == nil || by.Limits.ValidUntil.IsZero() {
		return nil
	}
	return now.checkBefore(by.Limits.ValidUntil.Time, wire.OrderSignerExpired)
}

// fingerprintIfLimited returns the value of JournalEntry.LimitedSigner for an order of this signer.
func fingerprintIfLimited(by wire.Signer) string {
	if by.HasAllowlist() {
		return by.Fingerprint
	}
	return ""
}
