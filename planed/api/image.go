package api

import (
	"errors"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/store"
)

// enrollImage handles POST /v1/enroll/image. Anybody can send it, and it admits nothing (see package enroll).
func (a *API) enrollImage(c *call) error {
	credential, ok := bearerToken(c.r)
	if !ok {
		return errUnauthorized
	}

	var req wire.ImageRequest
	if err := decodeLenient(c.body, &req); err != nil {
		return err
	}
	if len(req.SealedIdentity) == 0 || len(req.SealedIdentity) > wire.MaxSealedImageRequest {
		return badRequestf("sealed must be 1 to %d bytes long", wire.MaxSealedImageRequest)
	}

	installation, err := parseDigest("installation_digest", req.InstallationDigest)
	if err != nil {
		return err
	}

	m, err := a.Store.AdmittedAs(c.ctx(), installation, credential.Digest())
	if err != nil {
		return err
	}
	if m.HasOtherCredential && req.CanMakeNewKeys {
		return c.respond(wire.EnrollPollAnswer{Status: wire.EnrollTaken})
	}

	now := a.Now()
	unknown := secret.New("").Digest() // no code and no poll secret finds the request
	r := enroll.Request{Installation: installation, Credential: credential.Digest(), Poll: unknown, SealedRequest: req.SealedIdentity,
		At: now, ExpiresAt: now.Add(enroll.ImageRequestLifetime), From: a.loginLimiter.NetworkDigest(c.r.RemoteAddr)}
	if m.Machine != "" {
		// The earlier request would be listed again after the machine's first rotation. An expired one replaces it.
		r.ExpiresAt = now
		if err := a.Store.Enroll(c.ctx(), unknown, r); err != nil && !errors.Is(err, store.ErrEnrollmentsFull) {
			return err
		}
		return c.respond(wire.EnrollPollAnswer{Status: wire.EnrollApproved, MachineID: m.Machine, CredentialGeneration: m.Generation, MachineName: m.Name, Owner: m.Owner})
	}

	if err := a.Store.Enroll(c.ctx(), unknown, r); err != nil {
		return err
	}

	return c.respond(wire.EnrollPollAnswer{Status: wire.EnrollWaiting, PollIntervalS: enroll.PollInterval.Seconds()})
}

// listImageRequests handles GET /v1/enrollments/images.
func (a *API) listImageRequests(c *call) error {
	requests, err := a.Store.ImageRequests(c.ctx(), a.Now())
	if err != nil {
		return err
	}
	answer := wire.ImageRequests{SealedIdentities: make([][]byte, len(requests)), IsGated: a.currentGateToken() != nil, AcceptsJoinTokens: a.Replica.PeersSupport(wire.FeatureJoinTokens)}
	for i, r := range requests {
		answer.SealedIdentities[i] = r.SealedRequest
	}
	return c.respond(answer)
}
