package api

import (
	"context"
	"errors"
	"net/http"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/login"
	"fleet.example/fleet/planed/store"
)

var errCutOff = &refusal{http.StatusServiceUnavailable, wire.ErrorDetail{Code: wire.CodeBusy,
	Message: "this replica of the plane cannot use its database", Hint: "run planed status on the plane's host for details"}}

// unavailable reports whether err means that the store could not answer. Such an error does not imply that
// the request was invalid.
func unavailable(err error) bool {
	return errors.Is(err, store.ErrStorage) || errors.Is(err, store.ErrBusy) || errors.Is(err, store.ErrClosed) ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}

// upToDate returns an error if this replica's cached state is too stale to handle the request. If the cache
// does not recognize the request's gate token or host name, upToDate reloads it first, because another replica
// may have just started a rotation.
func (a *API) upToDate(rt *Route, c *call) error {
	switch {
	case a.Replica == nil:
		return nil
	case !a.Replica.Ready():
		return errCutOff
	case !rt.Who.gated():
		return nil
	}

	_, refused := a.SignedURL.Judge(c.r.Host)
	if h := c.r.Header[wire.HeaderGate]; a.Gate != nil && len(h) == 1 && !refused {
		_, ok := a.Gate.Judge(h[0])
		refused = !ok && !wire.IsJoinToken(h[0]) // no replica caches join tokens
	}

	if refused && c.ctx().Value(proof{}) == nil {
		return a.refresh(c)
	}

	return nil
}

// refresh waits until this replica has loaded the latest gate token, URL and trust roots from the database.
func (a *API) refresh(c *call) error {
	if a.Replica == nil {
		return nil
	}
	return a.Replica.Refresh(c.ctx())
}

// useNonce marks a signed nonce as used. It returns login.ErrNonce if any replica has already accepted it.
func (a *API) useNonce(c *call, s login.Signed) error {
	if err := a.nonces.Use(s); err != nil || a.Replica == nil {
		return err
	}
	id, expires := s.ID()
	first, err := a.Replica.Shared.FirstUse(c.ctx(), id, expires)
	if err != nil {
		a.nonces.Forget(s)
	} else if !first {
		err = login.ErrNonce
	}
	return err
}
