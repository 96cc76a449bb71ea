package order

import (
	"context"

	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/core/protocol/wire"
)

// maxRelays is how many relays can be open, in addition to all other orders.
const maxRelays = 16

// checkRelayAllowed returns a NotStartedError if the order is a relay that this signer or this machine must not hold.
func (r *Runner) checkRelayAllowed(o *wire.Order, by wire.Signer) error {
	switch {
	case o.Relay == nil:
		return nil
	case by.Kind() != wire.SignerFull:
		return refusedError(wire.OrderNotAllowed)
	case r.RelaysDisabled != nil && r.RelaysDisabled():
		return refusedError(wire.OrderRelaysOff)
	}
	return nil
}

type signerKey struct{}

// SignerOf returns the signer of the order for which Sessions.Start was called with ctx.
func SignerOf(ctx context.Context) wire.Signer {
	by, _ := ctx.Value(signerKey{}).(wire.Signer)
	return by
}

func withSigner(ctx context.Context, by wire.Signer) context.Context {
	ctx = activitylog.WithActor(ctx, wire.Actor{Name: by.Comment, NameSource: wire.SourceSignature, KeyFingerprint: by.Fingerprint})
	return context.WithValue(ctx, signerKey{}, by)
}
