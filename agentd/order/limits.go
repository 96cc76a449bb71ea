package order

import (
	"crypto/sha256"
	"encoding/hex"
	"time"

	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
)

// confine returns a NotStarted error unless the signer may give this order. It changes the names and the tag that a signer with
// a list of commands may set, but must not choose freely.
func confine(o *wire.Order, by wire.Signer) error {
	if !by.Confined() {
		return nil
	}
	if order.WithinLimits(by, o) != nil {
		return refused(wire.OrderNotAllowed)
	}
	o.Guarded = o.BringsFiles()
	for _, script := range o.Phases.Scripts() {
		script.Name, _ = order.AllowedName(by.Limits, script)
	}
	if len(o.Script) > 0 {
		o.Argv[0], _ = order.AllowedName(by.Limits, &wire.OrderScript{Name: o.Argv[0], Content: o.Script})
	}
	if o.Replaces != "" { // the tag must not make the machine refuse the orders of other signers
		sum := sha256.Sum256([]byte(by.Fingerprint + " " + o.Replaces))
		o.Replaces = hex.EncodeToString(sum[:])
	}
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
