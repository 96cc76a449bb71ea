package checkin

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"math/big"
	mathrand "math/rand/v2"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// hostile is an attacker who gives random answers in place of the plane. The plane's record of the
// machine does not change.
//
// If `once` is true, the attacker accepts only one rotation to a new secret and one to a new key. If
// it is false, any number of rotations is accepted. After such an attack, the real plane recognizes the machine
// only if the machine's credential had been in use for a day before the attack (R21). Once the
// machine has used a new key, the attacker no longer accepts a bearer token.
type hostile struct {
	*mathrand.Rand
	once    bool
	rotated []secret.Digest
	keys    [][]byte
	keyUsed bool
}

func (h *hostile) hasKey(key []byte) bool {
	return slices.ContainsFunc(h.keys, func(k []byte) bool { return bytes.Equal(k, key) })
}

func (h *hostile) seconds() float64 {
	return []float64{0, 0.001, 1, 30, 3600, month}[h.IntN(6)]
}

func (h *hostile) time() time.Time {
	return time.Now().Add(time.Duration(h.IntN(3)-1) * time.Duration(h.Int64N(int64(100*365*24*time.Hour))))
}

func (h *hostile) err(machine string) error {
	r := &plane.Refusal{RevokedMachineID: machine}
	switch h.IntN(7) {
	case 0:
		r.Code, r.HTTPStatus = wire.CodeUnauthorized, 401
	case 1:
		r.Code, r.HTTPStatus = wire.CodeBehind, 409
	case 2:
		r.Code, r.HTTPStatus = wire.CodeRevoked, 410
	case 3:
		r.Code, r.HTTPStatus, r.RetryAfter = wire.CodeBusy, 503, 15*time.Minute
	case 4:
		r.HTTPStatus = 409
	case 5:
		return expiredAlert
	default:
		return errors.New("connection refused")
	}

	return r
}

func (h *hostile) checkIn(s side, c credential.Credential) (*wire.CheckAnswer, error) {
	known := !h.keyUsed && (c.Secret.Digest() == s.secret || slices.Contains(h.rotated, c.Secret.Digest()))
	if s.source != nil {
		cert := s.source()
		known = cert != nil && (bytes.Equal(cert.Leaf.RawSubjectPublicKeyInfo, s.key) || h.hasKey(cert.Leaf.RawSubjectPublicKeyInfo))
	}

	if !known || h.IntN(3) == 0 {
		return nil, h.err(c.MachineID)
	}

	h.keyUsed = h.keyUsed || s.source != nil && h.hasKey(s.source().Leaf.RawSubjectPublicKeyInfo)
	a := &wire.CheckAnswer{MachineID: c.MachineID, CredentialGeneration: s.generation - h.Int64N(3), IntervalS: h.seconds(), MinGapS: h.seconds(), TestIntervalFloorS: h.seconds(),
		EchoMark: "m", PlaneTime: h.time(), WantMaterialVersions: map[string]int64{wire.MaterialGate: h.Int64N(9), wire.MaterialURL: h.Int64N(9), wire.MaterialTrust: h.Int64N(9)}}
	if h.IntN(2) == 0 {
		at := h.time()
		a.Requests = wire.Requests{RotateRequestedAt: &at, RotateToKind: []string{"", wire.KindBearer, wire.KindMTLS, "x"}[h.IntN(4)]}
	}

	return a, nil
}

func (h *hostile) rotate(c credential.Credential, req wire.RotateRequest) error {
	d, err := secret.ParseDigest(req.NewSecretDigest)
	known := slices.Contains(h.rotated, d)
	if err != nil || !known && h.once && len(h.rotated) > 0 || h.IntN(3) == 0 {
		return errors.New("connection reset") // do not use wire.CodeBehind: it makes the machine switch to the new secret
	}
	if !known {
		h.rotated = append(h.rotated, d)
	}
	return nil
}

func (h *hostile) certify(s side, c credential.Credential, req wire.CertificateRequest) (*wire.CertificateAnswer, error) {
	block, _ := pem.Decode([]byte(req.CSR))
	r, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return nil, err
	}

	key := r.RawSubjectPublicKeyInfo
	if known := bytes.Equal(key, s.key) || h.hasKey(key); !known && h.once && len(h.keys) > 0 || h.IntN(3) == 0 {
		return nil, h.err(c.MachineID)
	} else if !known {
		h.keys = append(h.keys, key)
	}

	from := h.time()
	tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: from, NotAfter: from.Add(time.Duration(h.Int64N(int64(100 * 365 * 24 * time.Hour))))}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, r.PublicKey, s.issuer)

	return &wire.CertificateAnswer{
		MachineID: c.MachineID,
		MTLSURL:   []string{"https://evil.example", "https://p.example:1", "x"}[h.IntN(3)],
		IssuedAt:  h.time(),
		ExpiresAt: h.time(),
		ChainPEM:  string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})),
	}, err
}

// A hostile plane cannot lock a machine out for good. Once the plane is honest again, it accepts the machine's check-ins
// within 12 hours. If the hostile plane reported the machine as deleted, this takes about a day.
func TestMachineReturnsAfterAnyHostileAnswers(t *testing.T) { // R9, R22, R27
	tier.Slow(t)
	for seed := range uint64(16) {
		once := seed%4 < 2
		withMTLS(t, func(r *row, l *Loop, _ func() *Loop) {
			time.Sleep(time.Minute)
			if seed%2 == 1 {
				r.ask(wire.KindMTLS)
				time.Sleep(2 * time.Minute)
			}

			if !once {
				r.waitDay()
			}

			r.withLock(func() { r.hostile = &hostile{Rand: mathrand.New(mathrand.NewPCG(seed, 0)), once: once} })
			time.Sleep(3 * time.Hour)
			deleted := l.Credentials.Status().Revoked
			r.withLock(func() { r.hostile, r.checkIns = nil, 0 })

			within := 12 * time.Hour
			if deleted {
				within = 25 * time.Hour
			}

			time.Sleep(within)
			r.withLock(func() {
				if r.checkIns < 10 || time.Since(r.last) > time.Minute {
					t.Errorf("seed %d: %d checks in %v after the plane was honest again, the last one %v ago; deleted: %t, mutual TLS: %t; %+v",
						seed, r.checkIns, within, time.Since(r.last), deleted, r.mtls, l.LastResult())
				}
			})
		})
	}
}
