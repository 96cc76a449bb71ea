package checkin

import (
	"context"
	"crypto/ecdsa"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
)

// switchingSide is a main port that puts a request for a bearer token into each renewal.
type switchingSide struct {
	side
	got *wire.BearerSwitch
}

func (s *switchingSide) RequestCertificate(ctx context.Context, c credential.Credential, req wire.CertificateRequest) (*wire.CertificateAnswer, error) {
	answer, err := s.side.RequestCertificate(ctx, c, req)
	if err == nil {
		answer.BearerSwitchRequestedAt = time.Unix(1, 0)
	}
	s.got = req.BearerSwitch
	return answer, err
}

func TestSwitchInRenewalIsSignedWithCertificateKey(t *testing.T) { // R27
	for _, unreachable := range []bool{true, false} {
		withMTLS(t, func(r *row, l *Loop, _ func() *Loop) {
			r.ask(wire.KindMTLS)
			time.Sleep(2 * time.Minute)
			r.withLock(func() { r.down = unreachable })
			synctest.Sleep(5 * time.Minute)

			via, key := &switchingSide{row: r}, l.MutualTLS.Certs.KeyToPresent()
			if err := l.obtainCertificate(t.Context(), via, key); err != nil {
				r.t.Fatal(err)
			}

			moved, err := l.switchToBearerIfOffered(t.Context(), via)
			if err != nil || moved != unreachable {
				r.t.Errorf("unreachable %t: got moved %t, error %v", unreachable, moved, err)
			}
			if moved && !ecdsa.VerifyASN1(key.TLSCert.Leaf.PublicKey.(*ecdsa.PublicKey), via.got.HashToSign(key.MachineID), via.got.Signature) {
				r.t.Error("the signature is invalid")
			}
		})
	}
}
