package orderrun

import (
	"context"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/protocol/wire"
)

// SignerRecheck names the signer and the author of an order. A download or the wait for a window can take days, so the carrier
// looks at them again before the command begins.
type SignerRecheck struct {
	DataDir      wire.Exact        `json:"data"` // the agent's directory
	Audience     string            `json:"audience"`
	Fingerprints []string          `json:"fingerprints"`
	Release      *wire.ReleaseMark `json:"release"`
}

// isSignerOrAuthorRejected implements machine. Signers that cannot be read end nothing.
func (c *carrier) isSignerOrAuthorRejected(ctx context.Context) bool {
	k := c.plan.KeysToRecheck
	if k == nil {
		return false
	}

	all, unreadable := signers.ListReadable(string(k.DataDir))
	read := func() ([]wire.Signer, error) { return all, unreadable }
	now := time.Now()
	if slices.ContainsFunc(all, func(key wire.Signer) bool {
		return slices.Contains(k.Fingerprints, key.Fingerprint) && !key.ExpiresAt().IsZero()
	}) {
		now = now.Add(c.clockLagBehindPlane(ctx))
	}

	return slices.ContainsFunc(k.Fingerprints, func(fingerprint string) bool {
		err := order.CheckAuthorStillValid(read, k.Audience, fingerprint, k.Release, order.Clocks{Machine: now, Plane: now})
		why, isNotStarted := errors.AsType[*order.NotStartedError](err)
		return isNotStarted && why.State == wire.OrderRefused
	})
}
