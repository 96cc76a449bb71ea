package login

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

const plane = "https://plane.example"

func newVerifier() (*Verifier, *time.Time) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	return &Verifier{PlaneURL: plane, Now: func() time.Time { return now }}, &now
}

func request(t *testing.T, key ssh.Signer, nonce, url, namespace string) wire.LoginRequest {
	t.Helper()
	sig, err := sshsig.Sign(bytes.NewReader(wire.LoginTextToSign(nonce, url)), key, sshsig.HashSHA512, namespace)
	if err != nil {
		t.Fatal(err)
	}
	return wire.LoginRequest{Nonce: nonce, PlaneURL: plane, PublicKey: string(ssh.MarshalAuthorizedKey(key.PublicKey())), Signature: string(sshsig.Armor(sig))}
}

func signerOf(t *testing.T, key crypto.PrivateKey) ssh.Signer {
	t.Helper()
	s, err := ssh.NewSignerFromKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// touchKey is a software key that signs like a touched security key (OpenSSH's
// PROTOCOL.u2f).
type touchKey struct {
	priv ed25519.PrivateKey
}

func (k touchKey) PublicKey() ssh.PublicKey {
	pub, err := ssh.ParsePublicKey(ssh.Marshal(struct {
		Type string
		Key  []byte
		App  string
	}{ssh.KeyAlgoSKED25519, k.priv.Public().(ed25519.PublicKey), "ssh:"}))
	if err != nil {
		panic(err)
	}
	return pub
}

func (k touchKey) Sign(_ io.Reader, data []byte) (*ssh.Signature, error) {
	app, msg := sha256.Sum256([]byte("ssh:")), sha256.Sum256(data)
	const flags, counter = 1, 7
	blob := append(app[:], flags)
	blob = binary.BigEndian.AppendUint32(blob, counter)
	blob = append(blob, msg[:]...)
	return &ssh.Signature{Format: ssh.KeyAlgoSKED25519, Blob: ed25519.Sign(k.priv, blob),
		Rest: binary.BigEndian.AppendUint32([]byte{flags}, counter)}, nil
}

func keys(t *testing.T) map[string]ssh.Signer {
	t.Helper()
	_, ed, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	ec, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	rs, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}

	return map[string]ssh.Signer{"ed25519": signerOf(t, ed), "ecdsa": signerOf(t, ec), "rsa": signerOf(t, rs), "sk-ed25519": touchKey{ed}}
}

func TestVerifyAcceptsAllSupportedKeyTypes(t *testing.T) { // R37
	v, _ := newVerifier()
	for name, key := range keys(t) {
		got, err := v.VerifyLogin(request(t, key, v.NewChallenge().Nonce, plane, wire.NamespaceLogin))
		if err != nil || got.Fingerprint != ssh.FingerprintSHA256(key.PublicKey()) {
			t.Errorf("%s: VerifyLogin: got %v, want the signer's fingerprint", name, err)
		}
	}
}

func TestSignatureWorksForOneNoncePlaneAndPurpose(t *testing.T) { // R37
	v, now := newVerifier()
	key := keys(t)["ed25519"]
	nonce := v.NewChallenge().Nonce
	good := request(t, key, nonce, plane, wire.NamespaceLogin)
	for name, c := range map[string]struct {
		r    wire.LoginRequest
		want error
	}{
		"another plane's URL": {request(t, key, nonce, "https://other.example", wire.NamespaceLogin), ErrSignature},
		"another namespace":   {request(t, key, nonce, plane, wire.NamespaceOrder), ErrSignature},
		"another nonce":       {func() wire.LoginRequest { r := good; r.Nonce = v.NewChallenge().Nonce; return r }(), ErrSignature},
		"a made-up nonce":     {request(t, key, strings.Repeat("A", len(nonce)), plane, wire.NamespaceLogin), ErrNonce},
		"another key": {func() wire.LoginRequest {
			r := good
			r.PublicKey = string(ssh.MarshalAuthorizedKey(keys(t)["ecdsa"].PublicKey()))
			return r
		}(), ErrSignature},
		"no key":       {func() wire.LoginRequest { r := good; r.PublicKey = "x"; return r }(), ErrKey},
		"no signature": {func() wire.LoginRequest { r := good; r.Signature = ""; return r }(), ErrSignature},
	} {
		if _, err := v.VerifyLogin(c.r); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}

	// The refused attempts did not use up the nonce.
	if err := take(v, good); err != nil {
		t.Fatal(err)
	}
	if err := take(v, good); !errors.Is(err, ErrNonce) {
		t.Fatal("a nonce was used twice:", err)
	}

	late := request(t, key, v.NewChallenge().Nonce, plane, wire.NamespaceLogin)
	*now = now.Add(nonceLifetime)
	if _, err := v.VerifyLogin(late); !errors.Is(err, ErrNonce) {
		t.Fatal("an expired nonce:", err)
	}
}

// take verifies a login and uses its nonce, as the API does for a known key.
func take(v *Verifier, r wire.LoginRequest) error {
	s, err := v.VerifyLogin(r)
	if err != nil {
		return err
	}
	return v.UseNonce(s)
}

// A key that used too many nonces is refused, and other keys are not affected.
func TestUsedNoncesAreCountedPerKey(t *testing.T) {
	v, now := newVerifier()
	of := keys(t)
	busy, err := v.VerifyLogin(request(t, of["ed25519"], v.NewChallenge().Nonce, plane, wire.NamespaceLogin))
	if err != nil {
		t.Fatal(err)
	}

	for i := range max(maxUsedNonces, 100_000) { // one signature can transfer 100,000 machines, and each of them uses the nonce once
		busy.requestPath = fmt.Sprint(i)
		if err := v.UseNonce(busy); err != nil {
			t.Fatalf("UseNonce failed: %v, %v", i, err)
		}
	}

	busy.requestPath = "one more"
	if err := v.UseNonce(busy); !errors.Is(err, ErrTooManyNonces) {
		t.Fatal("the table of a key has no limit:", err)
	}

	if err := take(v, request(t, of["ecdsa"], v.NewChallenge().Nonce, plane, wire.NamespaceLogin)); err != nil {
		t.Fatal("another key is locked out:", err)
	}

	*now = now.Add(nonceLifetime)
	if err := v.UseNonce(busy); err != nil {
		t.Fatal("expired nonces count:", err)
	}

	v.SweepExpiredNonces()
	if len(v.usedNoncesByKey) != 0 {
		t.Fatal("expired nonces are kept")
	}
}

func TestShortRSAIsRefused(t *testing.T) {
	t.Setenv("GODEBUG", "rsa1024min=0")
	rs, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Skip("this version of Go cannot create short RSA keys")
	}
	v, _ := newVerifier()
	if _, err := v.VerifyLogin(request(t, signerOf(t, rs), v.NewChallenge().Nonce, plane, wire.NamespaceLogin)); !errors.Is(err, ErrKey) {
		t.Fatalf("VerifyLogin: got %v, want ErrKey", err)
	}
}

func TestLimiterForgetsSources(t *testing.T) { // R18
	tier.Slow(t)
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	l := &FailureLimiter{Now: func() time.Time { return now }}
	for i := range maxFailuresPerSource {
		if wait := l.RecordFailure(fmt.Sprintf("192.0.2.1:%d", i)); wait != 0 {
			t.Fatal("limited too early:", i, wait)
		}
	}

	if wait := l.RecordFailure("192.0.2.1:9"); wait != limitWindow {
		t.Fatalf(`Fail("192.0.2.1:9"): got %v, want %v`, wait, limitWindow)
	}
	if wait := l.RecordFailure("192.0.2.2:1"); wait != 0 {
		t.Fatal("another source is limited:", wait)
	}

	now = now.Add(limitWindow)
	l.Sweep()
	if len(l.failuresBySource) != 0 {
		t.Fatal("a source is kept for longer than its window")
	}

	for i := range 3 * maxSources {
		l.RecordFailure(fmt.Sprintf("10.%d.%d.%d:1", i>>16, i>>8&255, i&255))
	}

	if len(l.failuresBySource) > maxSources {
		t.Fatalf("got %v, want at most %v", len(l.failuresBySource), maxSources)
	}
}

func FuzzVerify(f *testing.F) {
	f.Add(strings.Repeat("\n", 54), "", "")
	f.Add("nonce", "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA",
		"-----BEGIN SSH SIGNATURE-----\nAAAA\n-----END SSH SIGNATURE-----\n")

	f.Fuzz(func(t *testing.T, nonce, key, sig string) {
		v, _ := newVerifier()
		if nonce == "fresh" {
			nonce = v.NewChallenge().Nonce
		}
		if _, err := v.VerifyLogin(wire.LoginRequest{Nonce: nonce, PlaneURL: plane, PublicKey: key, Signature: sig}); err == nil {
			t.Error("a login without a key")
		}
	})
}
