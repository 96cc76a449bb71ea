// Package compat has what the plane needs only because of released programs. Each piece names the releases that it
// serves, and can go when they do. The package knows neither HTTP nor a store.
//
// A new feature adds nothing here. It raises wire.CurrentLevel, and package tooold reports a
// program that lacks it.
package compat

import (
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// FarFutureRetryAt is the stored retry time of an order that needs the rules of batches. It hid such orders from the planed of
// 1edeeb83, and is now part of the stored format: the planed of 0363916ce rewrites an order that lacks it.
var FarFutureRetryAt = time.Date(9000, 1, 1, 0, 0, 0, 0, time.UTC)

// OldAgentHasReadSigners reports whether an agent that sends no wire.SignerKinds has read its signers. Until then, its check-ins
// omit them as if there were none.
//
// It serves the agents of d764ad5 and 1edeeb83.
func OldAgentHasReadSigners(b *wire.CheckBody) bool {
	unreadable := func(b wire.Blocker) bool { return b.Code == wire.OrderSignersUnreadable }
	return b.Readiness != nil && len(b.AgentOwnBlockerCodes) == 0 && !slices.ContainsFunc(b.Readiness.Blockers, unreadable)
}

// IsAgentWithoutRootHint reports whether a TLS hello with these application protocols comes from an agent that names no root,
// whatever it trusts. Browsers, fleet and later agents all offer a protocol.
//
// It serves the agents of d764ad5 and 1edeeb83.
func IsAgentWithoutRootHint(protocols []string) bool { return len(protocols) == 0 }
