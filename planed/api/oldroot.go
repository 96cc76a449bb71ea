package api

import (
	"fleet.example/fleet/core/protocol/wire"
)

// A replaced root keeps verifying the plane, so that machines can return after a long absence. A job that pins it
// therefore keeps working, and would accept an impostor who has the root's key.

// maxRootsHeader limits wire.HeaderRoots, in bytes. A client names at most four roots.
const maxRootsHeader = 128

// recordTokenRootsAndWarn records which roots a job trusts. It warns the job only after a rotation, which could still be aborted.
func (a *API) recordTokenRootsAndWarn(c *call) {
	roots := c.r.Header.Get(wire.HeaderRoots)
	if c.principal.Kind != "token" || a.TrustRoots == nil || len(roots) > maxRootsHeader {
		return
	}
	a.Store.RecordTokenRoots(c.credentialDigest, roots)
	if a.TrustRoots.ClientLacksTargetRoot(roots) && !a.TrustRoots.Target().IsRotating {
		c.w.Header().Set(wire.HeaderRootReplaced, "true")
	}
}

// tokensTrustingOldRoot returns wire.MaterialRotation.OldRootTokens.
func (a *API) tokensTrustingOldRoot(c *call) (names []string, err error) {
	tokens, err := a.Store.Tokens(c.ctx())
	for _, t := range tokens {
		visible := c.principal.Role == wire.RoleOwner || c.principal.Person == t.Owner
		if visible && a.Now().Before(t.ExpiresAt) && a.TrustRoots.ClientLacksTargetRoot(t.LastTrustedRoots) {
			names = append(names, t.Name)
		}
	}
	return names, err
}
