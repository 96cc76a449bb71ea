package api

import (
	"crypto/ed25519"
	"encoding/json"
	"math"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
)

// requestReadmission handles POST /v1/enroll/again (R57). It admits nothing and reads no machine, so its response reveals nothing.
//
// It needs no gate token. The restore may have brought back an older one, which a forgotten machine cannot fetch.
func (a *API) requestReadmission(c *call) error {
	var req wire.Readmission
	if err := decodeLenient(c.body, &req); err != nil {
		return err
	}
	if err := a.checkReadmissionFields(req); err != nil {
		return err
	}

	whole, err := json.Marshal(req)
	if err != nil {
		return err
	}

	now := a.Now()
	unknown := secret.New("").Digest() // no code and no poll secret finds the request
	r := enroll.Request{InstallationDigest: secret.FromString(string(whole)).Digest(), PollSecretDigest: unknown, Readmission: &req,
		RequestedAt: now, ExpiresAt: now.Add(wire.ReadmissionLifetime)} // with an earlier expiry, a flood could hide its traces
	if a.wouldPassGate(c) { // all other callers count as one network, so a flood from them evicts their own requests first
		r.SourceNetwork = a.loginLimiter.NetworkDigest(c.r.RemoteAddr)
	}

	return c.respondOrFail(wire.ReadmissionAnswer{PlaneTime: now.UTC()}, a.Store.AddEnrollmentRequest(c.ctx(), unknown, r))
}

// wouldPassGate reports whether the caller would pass the gate.
func (a *API) wouldPassGate(c *call) bool {
	if a.Gate == nil {
		return true
	}
	_, ok := a.Gate.Verify(c.r.Header.Get(wire.HeaderGate))
	return ok
}

// checkReadmissionFields limits every field.
func (a *API) checkReadmissionFields(req wire.Readmission) error {
	if _, err := a.parseFormerIdentity(&req.FormerIdentity); err != nil {
		return err
	}
	if _, err := parseDigest("installation_digest", req.InstallationDigest); err != nil {
		return err
	}
	if _, err := parseDigest("credential_digest", req.CredentialDigest); err != nil {
		return err
	}

	switch year := req.ExpiresAt.UTC().Year(); {
	case len(req.Signature) != ed25519.SignatureSize:
		return badRequestf("signature must be %d bytes long", ed25519.SignatureSize)
	case year < 1970 || year > 9999:
		return badRequestf("expires_at is out of range")
	}
	return nil
}

// listReadmissions handles GET /v1/enrollments/again.
func (a *API) listReadmissions(c *call) error {
	if !c.principal.AsRequester(c.credentialDigest).ManagesAll() {
		return errForbidden
	}
	requests, err := a.Store.PendingReadmissions(c.ctx(), a.Now())
	return c.respondOrFail(wire.Readmissions{Requests: append([]wire.Readmission{}, requests...),
		QueueCrowded: len(requests) >= enroll.PendingAfterEviction}, err)
}

// parseFormerIdentity validates f, which can be nil. If the plane no longer has mutual TLS, the machine gets its bearer token back.
func (a *API) parseFormerIdentity(f *wire.FormerIdentity) (_ *machine.FormerIdentity, err error) {
	switch {
	case f == nil:
		return nil, nil
	case !wire.IsMachineID(f.MachineID):
		return nil, badRequestf("%.64q is not a machine ID", f.MachineID)
	case f.CredentialGeneration < 1 || f.CredentialGeneration > math.MaxInt32:
		return nil, badRequestf("generation must be from 1 to %d", math.MaxInt32)
	}

	identity := &machine.FormerIdentity{ID: f.MachineID, CredentialGeneration: f.CredentialGeneration}
	if f.MTLSKeyDigest != "" {
		identity.MTLSKeyDigest, err = parseDigest("key_digest", f.MTLSKeyDigest)
	}
	if a.MTLSURL == "" {
		identity.MTLSKeyDigest = secret.Digest{}
	}
	return identity, err
}
