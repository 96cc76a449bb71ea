package api

import (
	"crypto/ecdsa"
	"crypto/x509"
	"net/http"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// Authority issues and reads machine certificates.
type Authority interface {
	IssueMachineCert(r ca.CertRequest, machine string, now, until time.Time) (chain string, leaf *x509.Certificate, err error)
	MachineID(c *x509.Certificate, now time.Time) (machine string, err error)
	TrustBundle() ([]byte, error)
}

// Default and limits for how long a machine certificate is valid.
const (
	DefaultCertificateLifetime = 8 * time.Hour
	MaxCertificateLifetime     = 48 * time.Hour
	MinCertificateLifetime     = time.Hour
)

var (
	errNoMTLS = &httpError{http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict,
		Message: "mutual TLS is not enabled on this plane", Hint: "start it with planed serve --mtls-listen ADDR"}}
	errNoBundle = &httpError{http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "this plane has no certificate authority"}}
)

// issueCertificate handles POST /v1/credential/certificate (R27). It needs no gate token, so a machine can reconnect even if
// its certificate expired and the gate token was rotated while it was offline. The store records the key before
// the plane issues the certificate, so the machine can repeat the request if the answer is lost.
func (a *API) issueCertificate(c *call) error {
	if a.MTLSURL == "" {
		return errNoMTLS
	}

	var req wire.CertificateRequest
	if err := decodeLenient(c.body, &req); err != nil {
		return err
	}

	asked, err := ca.ParseCertRequest(req.CSR)
	if err != nil {
		return badRequestf("%s", err)
	}

	id, bearer := parseMachineBearer(c.r)
	toBearer, err := verifyBearerSwitch(req.BearerSwitch, asked, id)
	if err != nil {
		return err
	}

	var presented secret.Digest
	if cert := verifiedClientCert(c.r.TLS); cert != nil {
		holder, err := a.MachineCA.MachineID(cert, a.Now())
		if err != nil || holder != id {
			id, bearer = "", secret.Digest{}
		} else {
			presented = secret.Digest(ca.KeyDigest(cert))
		}
	}

	now := a.Now().Truncate(time.Millisecond)
	until := now.Add(a.CertificateLifetime).Truncate(time.Second)
	did, err := a.Store.AuthorizeCertificate(c.ctx(), store.Certification{Machine: id,
		RateLimitInterval: a.CheckInPolicy.MinInterval(),
		BearerDigest:      bearer, ClientCertKeyDigest: presented, NewKeyDigest: secret.Digest(asked.KeyDigest),
		CertExpiresAt: until, At: now, MTLSUnreachable: req.MTLSUnreachable, SwitchToBearer: toBearer})
	if err != nil {
		a.metrics.certificates.refused.Inc()
		return err
	}

	if did.PresentedValidity == machinecred.Next {
		a.metrics.credRotationsConfirmed.Inc()
	}

	if err := a.refuseAndNoteOutdated(c, did.PresentedValidity, id); err != nil {
		a.metrics.certificates.refused.Inc()
		return err
	}

	chain, leaf, err := a.MachineCA.IssueMachineCert(asked, id, now, until)
	if err != nil {
		return err
	}

	a.metrics.certificates.issued.Inc()
	return c.respond(wire.CertificateAnswer{MachineID: id, TokenGeneration: did.BearerGeneration, ChainPEM: chain, MTLSURL: a.MTLSURL,
		IssuedAt: now.UTC(), ExpiresAt: leaf.NotAfter.UTC(), BearerSwitchRequestedAt: did.BearerSwitchRequestedAt})
}

// verifyBearerSwitch checks that the key of the request signed the switch, which can be nil.
func verifyBearerSwitch(s *wire.BearerSwitch, key ca.CertRequest, id string) (*machine.BearerSwitch, error) {
	if s == nil {
		return nil, nil
	}
	next, err := parseDigest("switch.digest", s.NewTokenDigest)
	if err != nil {
		return nil, err
	}
	if !ecdsa.VerifyASN1(key.PublicKey, s.HashToSign(id), s.Signature) {
		return nil, badRequestf("the switch is not signed by the key of the certificate request")
	}
	return &machine.BearerSwitch{RequestedAt: s.RequestedAt, NewGeneration: s.NewGeneration, NewTokenDigest: next}, nil
}

// getTrustBundle handles GET /v1/spiffe/bundle.
func (a *API) getTrustBundle(c *call) error {
	if a.MachineCA == nil {
		return errNoBundle
	}

	b, err := a.MachineCA.TrustBundle()
	if err != nil {
		return err
	}

	h := c.w.Header()
	h["Content-Type"] = jsonContentType
	h["Cache-Control"] = noStoreHeader
	c.w.Write(b)
	return nil
}
