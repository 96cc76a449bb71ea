package login

import (
	"crypto/ed25519"
	"errors"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
)

var fixedKey = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))

func TestTouchRequiresSecurityKeyAndPresence(t *testing.T) { // R8
	v, _ := newVerifier()
	for want, key := range map[error]ssh.Signer{nil: touchKey{fixedKey}, ErrNoTouch: signerOf(t, fixedKey)} {
		nonce := v.NewChallenge().Nonce
		signature, err := artifact.Sign(wire.AdmitTextToSign(nonce, plane, "web"), key, wire.NamespaceAdmit)
		if err != nil {
			t.Fatal(err)
		}

		touch := wire.Touch{Nonce: nonce, PublicKey: keyOf(key.PublicKey()).AuthorizedKey, Signature: string(signature)}
		if _, err := v.VerifyTouch(touch, "web"); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", key.PublicKey().Type(), err, want)
		}
		if hasUserPresence(key.PublicKey(), &ssh.Signature{Rest: make([]byte, 5)}) {
			t.Error("a signature without the presence flag counts as touched")
		}
	}

	if hasUserPresence(signerOf(t, fixedKey).PublicKey(), &ssh.Signature{Rest: []byte{1, 0, 0, 0, 0}}) {
		t.Error("an ordinary key can claim a touch")
	}
}

func TestSignerVerifiesMessageAndPurpose(t *testing.T) { // R37
	signature, err := artifact.Sign([]byte("text"), signerOf(t, fixedKey), wire.NamespaceMaterial)
	if err != nil {
		t.Fatal(err)
	}

	for c, want := range map[[2]string]error{
		{wire.NamespaceMaterial, "text"}: nil,
		{wire.NamespaceMaterial, "test"}: ErrSignature,
		{wire.NamespaceLogin, "text"}:    ErrSignature,
	} {
		if _, err := VerifySignature(c[0], c[1], string(signature)); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", c, err, want)
		}
	}
}

func TestNonceIsValidOnlyNearItsTime(t *testing.T) { // R37
	for age, want := range map[time.Duration]error{-61 * time.Second: ErrNonce, -time.Minute: nil, 119 * time.Second: nil, 2 * time.Minute: ErrNonce} {
		v, now := newVerifier()
		r := request(t, signerOf(t, fixedKey), v.NewChallenge().Nonce, plane, wire.NamespaceLogin)
		*now = now.Add(age)
		if _, err := v.VerifyLogin(r); !errors.Is(err, want) {
			t.Errorf("age %v: got %v, want %v", age, err, want)
		}
	}
}

func TestLoginKeyIsOneKeyWithoutOptions(t *testing.T) { // R8
	line := keyOf(signerOf(t, fixedKey).PublicKey()).AuthorizedKey
	for text, want := range map[string]error{line: nil, "restrict " + line: ErrKey, line + "\n" + line: ErrKey} {
		if _, err := ParseKey(text); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", text, err, want)
		}
	}
}

func TestLimiterKeepsKeyedHashForTenMinutes(t *testing.T) { // R18
	const source = "192.0.2.1:1"
	now := time.Now()
	l := &FailureLimiter{Now: func() time.Time { return now }}
	l.RecordFailure(source)
	if l.sourceAddrDigest(source) == new(FailureLimiter).sourceAddrDigest(source) {
		t.Error("two limiters compute the same hash")
	}

	for _, want := range []int{1, 0} {
		now = now.Add(5 * time.Minute)
		l.Sweep()
		if len(l.failuresBySource) != want {
			t.Errorf("got %d sources, want %d", len(l.failuresBySource), want)
		}
	}
}
