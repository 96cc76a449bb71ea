package api

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/ca"
)

func TestRecordedSwitchCannotBeAltered(t *testing.T) { // R27
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	signed := wire.BearerSwitch{RequestedAt: time.Now(), NewGeneration: 3, NewTokenDigest: secret.FromString("new").Digest().Hex()}
	signed.Signature, err = ecdsa.SignASN1(rand.Reader, key, signed.HashToSign("m_1"))
	must(t, err)

	for name, alter := range map[string]func(s *wire.BearerSwitch, id *string){
		"":           func(*wire.BearerSwitch, *string) {},
		"digest":     func(s *wire.BearerSwitch, _ *string) { s.NewTokenDigest = secret.FromString("thief").Digest().Hex() },
		"request":    func(s *wire.BearerSwitch, _ *string) { s.RequestedAt = s.RequestedAt.Add(time.Millisecond) },
		"generation": func(s *wire.BearerSwitch, _ *string) { s.NewGeneration++ },
		"signature":  func(s *wire.BearerSwitch, _ *string) { s.Signature = nil },
		"machine":    func(_ *wire.BearerSwitch, id *string) { *id = "m_2" },
	} {
		s, id := signed, "m_1"
		alter(&s, &id)
		if _, err := verifyBearerSwitch(&s, ca.CertRequest{PublicKey: &key.PublicKey}, id); (err == nil) != (name == "") {
			t.Errorf("with another %q, the error is %v; only the unaltered switch should pass", name, err)
		}
	}
}
