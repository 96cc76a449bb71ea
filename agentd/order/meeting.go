package order

import (
	"context"

	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/core/protocol/wire"
)

// maxMeetings is how many meetings can be open, in addition to all other orders.
const maxMeetings = 16

// checkMeeting returns a NotStarted error if the order is a meeting that this signer or this machine must not hold.
func (r *Runner) checkMeeting(o *wire.Order, by wire.Signer) error {
	switch {
	case o.Meeting == nil:
		return nil
	case by.Kind() != wire.SignerFull:
		return refused(wire.OrderNotAllowed)
	case r.MeetingsOff != nil && r.MeetingsOff():
		return refused(wire.OrderMeetingsOff)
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
	ctx = activitylog.WithActor(ctx, wire.Actor{Name: by.Comment, Source: wire.SourceSignature, Key: by.Fingerprint})
	return context.WithValue(ctx, signerKey{}, by)
}
