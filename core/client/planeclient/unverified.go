package planeclient

import "fleet.example/fleet/core/protocol/wire"

// Unverified is an answer with orders, whose results are only the plane's word. A command reads it through batch.VerifyingClient,
// which verifies the signatures of the machines (R48).
type Unverified[T any] struct{ answer T }

// WithoutVerifying returns the answer as the plane has sent it.
func (u Unverified[T]) WithoutVerifying() T { return u.answer }

// clearLocalFields clears the fields that fleet fills in itself, so that a plane cannot invent a command or a signed
// record (R52). o may be nil.
func clearLocalFields(o *wire.OrderRecord) {
	if o == nil {
		return
	}
	o.Argv = nil
	o.ArgvCut = false
	o.Unverified = false
	o.SignerName = ""
	o.TeamRecord = nil
}
