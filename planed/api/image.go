package api

import (
	"errors"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/store"
)

// requestImageEnrollment handles POST /v1/enroll/image. Anybody can send it, and it admits nothing (see package enroll).
func (a *API) requestImageEnrollment(c *call) error {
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

	m, err := a.Store.FindAdmittedMachine(c.ctx(), installation, credential.Digest())
	if err != nil {
		return err
	}
	if m.HasOtherCredential && req.CanMakeNewKeys {
		return c.respond(wire.EnrollPollAnswer{Status: wire.EnrollTaken})
	}

	now := a.Now()
	unknown := secret.New("").Digest() // no code and no poll secret finds the request
	r := enroll.Request{InstallationDigest: installation, CredentialDigest: credential.Digest(),
		PollSecretDigest: unknown, SealedImageRequest: req.SealedIdentity,
		RequestedAt: now, ExpiresAt: now.Add(enroll.ImageRequestLifetime), SourceNetwork: a.loginLimiter.NetworkDigest(c.r.RemoteAddr)}
	if m.Machine != "" {
		// The earlier request would be listed again after the machine's first rotation. An expired one replaces it.
		r.ExpiresAt = now
		if err := a.Store.AddEnrollmentRequest(c.ctx(), unknown, r); err != nil && !errors.Is(err, store.ErrEnrollmentsFull) {
			return err
		}
		return c.respond(wire.EnrollPollAnswer{Status: wire.EnrollApproved, MachineID: m.Machine,
			CredentialGeneration: m.CredentialGeneration, MachineName: m.MachineName, Owner: m.Owner})
	}

	if err := a.Store.AddEnrollmentRequest(c.ctx(), unknown, r); err != nil {
		return err
	}

	return c.respond(wire.EnrollPollAnswer{Status: wire.EnrollWaiting, PollIntervalS: enroll.PollInterval.Seconds()})
}

// listImageJoinRequests handles GET /v1/enrollments/images.
func (a *API) listImageJoinRequests(c *call) error {
	requests, err := a.Store.PendingImageRequests(c.ctx(), a.Now())
	if err != nil {
		return err
	}
	answer := wire.ImageRequests{SealedIdentities: make([][]byte, len(requests)),
		IsGated: a.targetGateToken() != nil, AcceptsJoinTokens: true}
	for i, r := range requests {
		answer.SealedIdentities[i] = r.SealedImageRequest
	}
	return c.respond(answer)
}
