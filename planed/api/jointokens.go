package api

import (
	"errors"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/store"
)

// maxImageKey limits wire.ImageTokenRequest.ImagePublicKey, in bytes.
const maxImageKey = 128

// acceptsJoinToken reports whether a value of the gate's header is a join token that opens this route (R26).
//
// The token of an image lets a copy ask, and replace the credential that a person has approved. The token of an admission
// opens only the second route, and only for its own machine. Once the admission is used or deleted, the file's credential
// gets nothing there but that news.
func (a *API) acceptsJoinToken(rt *Route, c *call, value string) (bool, error) {
	isJoinRoute := rt.Path == wire.PathEnrollImage || rt.Path == wire.PathRotate
	if !wire.IsJoinToken(value) || !isJoinRoute {
		return false, nil
	}

	admitted, err := a.Store.MachineForJoinToken(c.ctx(), secret.FromString(value).Digest(), a.Now())
	if errors.Is(err, store.ErrNotFound) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	caller, _ := a.identifyMachine(c.r)
	isOwnRotation := rt.Path == wire.PathRotate && caller == admitted
	return admitted == "" || isOwnRotation, nil
}

// joinTokenDigest returns the digest of the request's join token. It returns zero if there is none.
func (a *API) joinTokenDigest(req wire.AdmitRequest) (secret.Digest, error) {
	if req.JoinTokenDigest == "" {
		return secret.Digest{}, nil
	}
	if req.AdmissionExpiresS == 0 {
		return secret.Digest{}, badRequestf("join_token_digest needs expires_s")
	}
	return parseDigest("join_token_digest", req.JoinTokenDigest)
}

// listJoinTokens handles GET /v1/join-tokens.
func (a *API) listJoinTokens(c *call) error {
	all, err := a.Store.JoinTokens(c.ctx(), a.Now())
	if a.Gate == nil {
		delete(all.MaterialReplacedAt, wire.MaterialGate)
	}
	return c.respondOrFail(all, err)
}

// addImageToken handles POST /v1/join-tokens. It needs no touch, because the token admits nothing.
func (a *API) addImageToken(c *call, req wire.ImageTokenRequest) error {
	d, err := parseDigest("digest", req.TokenDigest)
	if err != nil {
		return err
	}
	if err := wire.CheckName(req.ImageName); err != nil {
		return badRequestf("name: %s", err)
	}
	if len(req.ImagePublicKey) > maxImageKey {
		return badRequestf("key is longer than %d bytes", maxImageKey)
	}
	return c.respondOrFail(struct{}{}, a.Store.AddImageToken(c.ctx(), d, req.ImageName, req.ImagePublicKey, c.requester(), a.Now()))
}

// revokeImageToken handles DELETE /v1/join-tokens/{digest}.
func (a *API) revokeImageToken(c *call) error {
	d, err := parseDigest("digest", c.r.PathValue("digest"))
	if err != nil {
		return err
	}
	return c.respondOrFail(struct{}{}, a.Store.RevokeImageToken(c.ctx(), d, c.requester(), a.Now()))
}
