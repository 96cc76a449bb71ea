package api

import (
	"context"
	"errors"
	"net/http"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/login"
	"fleet.example/fleet/planed/store"
)

var errReplicaCutOff = &httpError{http.StatusServiceUnavailable, wire.ErrorDetail{Code: wire.CodeBusy,
	Message: "this replica of the plane cannot use its database", Hint: "run planed status on the plane's host for details"}}

// isStoreUnavailable reports whether err means that the store could not answer. Such an error does not imply that
// the request was invalid.
func isStoreUnavailable(err error) bool {
	return errors.Is(err, store.ErrStorage) || errors.Is(err, store.ErrBusy) || errors.Is(err, store.ErrClosed) ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}

// ensureReplicaCurrent returns an error if this replica's cached state is too stale to handle the request. If the cache
// does not recognize the request's gate token or host name, ensureReplicaCurrent reloads it first, because another replica
// may have just started a rotation.
func (a *API) ensureReplicaCurrent(rt *Route, c *call) error {
	switch {
	case a.Replica == nil:
		return nil
	case !a.Replica.Ready():
		return errReplicaCutOff
	case !rt.Caller.needsGateToken():
		return nil
	}

	_, refused := a.RotatableURL.HostRetirementStatus(c.r.Host)
	if h := c.r.Header[wire.HeaderGate]; a.Gate != nil && len(h) == 1 && !refused {
		_, ok := a.Gate.Verify(h[0])
		refused = !ok && !wire.IsJoinToken(h[0]) // no replica caches join tokens
	}

	if refused && c.ctx().Value(selfTestKey{}) == nil {
		return a.refreshSharedSettings(c)
	}

	return nil
}

// refreshSharedSettings waits until this replica has loaded the latest gate token, URL and trust roots from the database.
func (a *API) refreshSharedSettings(c *call) error {
	if a.Replica == nil {
		return nil
	}
	return a.Replica.WaitUntilCurrent(c.ctx())
}

// useNonce marks a signed nonce as used. It returns login.ErrNonce if any replica has already accepted it.
func (a *API) useNonce(c *call, s login.VerifiedSignature) error {
	if err := a.loginVerifier.UseNonce(s); err != nil || a.Replica == nil {
		return err
	}
	id, expires := s.NonceUseID()
	first, err := a.Replica.Shared.ClaimNonce(c.ctx(), id, expires)
	if err != nil {
		a.loginVerifier.ReleaseNonce(s)
	} else if !first {
		err = login.ErrNonce
	}
	return err
}
