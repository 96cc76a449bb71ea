// Package login verifies that a user who logs in holds an SSH key. It issues
// nonces, verifies signatures over them, and limits the number of failed attempts from each source
// address.
//
// # Nonces
//
// A nonce consists of a time, random bytes and a keyed hash of both. The plane
// therefore stores nothing when it issues one, and a million requests fill no
// table. A nonce is valid for two minutes and for one signature. The key of the hash is
// in memory only, so a restart invalidates all nonces. Replicas share the key, and record each
// used nonce in the database.
//
// # Unauthenticated callers
//
// Unauthenticated callers must not be able to block a user's login. Public keys are no secret, so
// anyone can send any number of requests with a user's key and a bad signature, and any number of
// valid signatures by unknown keys.
//
//   - A used nonce is remembered for the key that signed it. The plane marks a nonce as used
//     (Verifier.UseNonce) only after it has found that the key is known. Unauthenticated callers therefore fill no table,
//     and one user's logins do not count against another's.
//   - Failures are counted for each source, but the count only changes how the next
//     failure is answered. A valid signature by a known key is accepted regardless of the count.
//   - Verifying a signature takes less than a millisecond. The exceptions are signatures
//     by long RSA keys (Key.SlowToVerify). The plane verifies these only if the key is known.
//
// # Sources
//
// Failures are counted for ten minutes in memory, by a keyed hash of the source
// (R18). No address is kept, logged or returned.
//
// The package must not know who owns a key.
package login

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
)

// nonceLifetime is how long a nonce is valid.
const nonceLifetime = 2 * time.Minute

const (
	maxUsedNonces = 1 << 17 // nonce uses remembered per key; enough to transfer 100,000 machines at once
	maxKey        = 16 << 10
	maxSignature  = 32 << 10
	minRSABits    = 2048
	slowRSABits   = 4096
)

// Errors returned by Verifier. They can reach clients, so they must not reveal which keys are registered.
var (
	ErrNonce         = errors.New("the challenge is unknown, expired or already used")
	ErrKey           = errors.New("the public key cannot be used to log in")
	ErrSignature     = errors.New("the signature is not valid")
	ErrTooManyNonces = errors.New("this key has signed too many logins and changes in a short time")
	ErrNoTouch       = errors.New("the signature was not confirmed by touching a security key")
)

// Verifier issues nonces and verifies signatures over them.
type Verifier struct {
	PlaneURL string // URL of this plane; a signature for another plane is refused
	// AllPlaneURLs returns all current and former URLs of the plane. nil means that PlaneURL is
	// the only one.
	AllPlaneURLs func() []string
	Now          func() time.Time
	// NonceKey is the HMAC key that authenticates nonces. If it is nil, the Verifier generates a random key.
	NonceKey *[32]byte

	initOnce        sync.Once
	nonceKey        [32]byte
	mu              sync.Mutex
	usedNoncesByKey map[string]usedNonces // used nonces, keyed by the signing key's fingerprint
}

// usedNonces maps the nonces that one SSH key has signed to their expiry times, in Unix milliseconds. The
// representation is compact because there can be up to maxUsedNonces entries.
type usedNonces map[nonceUse]int64

// nonceUse is a digest that identifies one use of a nonce. For requests that change access rights, it includes the
// request path. This lets one signature authorize a batch of machine transfers, each exactly once.
type nonceUse [16]byte

func (v *Verifier) init() {
	v.initOnce.Do(func() {
		rand.Read(v.nonceKey[:])
		if v.NonceKey != nil {
			v.nonceKey = *v.NonceKey
		}
		v.usedNoncesByKey = map[string]usedNonces{}
	})
}

func (v *Verifier) nonceMAC(head []byte) []byte {
	h := hmac.New(sha256.New, v.nonceKey[:])
	h.Write(head)
	return h.Sum(nil)[:16]
}

// NewChallenge returns a new nonce.
func (v *Verifier) NewChallenge() wire.ChallengeAnswer {
	v.init()
	now := v.Now()
	head := binary.BigEndian.AppendUint64(make([]byte, 0, 40), uint64(now.UnixMilli()))
	head = head[:24]
	rand.Read(head[8:])
	nonce := append(head, v.nonceMAC(head)...)
	return wire.ChallengeAnswer{
		Nonce:     base64.RawURLEncoding.EncodeToString(nonce),
		ExpiresAt: wire.Time{Time: now.Add(nonceLifetime)},
	}
}

// Key is the public key that made a signature.
type Key struct {
	Fingerprint   string // SHA256:…
	AuthorizedKey string // authorized_keys form, without comment
	SlowToVerify  bool   // a long RSA key, whose signatures are slow to verify
}

// VerifiedSignature is a valid signature. Before acting on it, the caller must pass it to
// Verifier.UseNonce, which makes sure that its nonce is used only once.
type VerifiedSignature struct {
	Key
	SecurityKeyTouched bool // the key is a security key, and the person touched it

	nonce          [24]byte
	requestPath    string // the request path if the request changes access rights; otherwise empty
	nonceExpiresAt time.Time
}

func (s *VerifiedSignature) nonceUse() nonceUse {
	sum := sha256.Sum256(append(s.nonce[:], s.requestPath...))
	return nonceUse(sum[:16])
}

// NonceUseID returns an identifier for this key's use of the nonce, and the time at which the nonce expires.
func (s *VerifiedSignature) NonceUseID() (id []byte, expires time.Time) {
	use := s.nonceUse()
	sum := sha256.Sum256(append(use[:], s.Fingerprint...))
	return sum[:16], s.nonceExpiresAt
}

// VerifyLogin verifies the nonce and the signature of a login.
func (v *Verifier) VerifyLogin(r wire.LoginRequest) (VerifiedSignature, error) {
	pub, err := parseAllowedKey(r.PublicKey)
	if err != nil {
		return VerifiedSignature{}, err
	}
	sig, err := unarmor(r.Signature)
	if err != nil {
		return VerifiedSignature{}, err
	}
	// Build the expected message from this plane's own URL, even if the request names a different one. This
	// rejects signatures that were made for another plane (R37).
	return v.verify(r.Nonce, pub, sig, wire.NamespaceLogin, wire.LoginTextToSign(r.Nonce, v.knownURLOrDefault(r.PlaneURL)))
}

// VerifyTouch verifies that a security key was touched for one admission. The signature covers
// the subject and the user-presence bit, which the hardware of the key sets.
func (v *Verifier) VerifyTouch(t wire.Touch, subject string) (VerifiedSignature, error) {
	pub, err := parseAllowedKey(t.PublicKey)
	if err != nil {
		return VerifiedSignature{}, err
	}

	sig, err := unarmor(t.Signature)
	if err != nil {
		return VerifiedSignature{}, err
	}

	s, err := v.verify(t.Nonce, pub, sig, wire.NamespaceAdmit,
		v.messagesForURLs(func(url string) []byte { return wire.AdmitTextToSign(t.Nonce, url, subject) })...)
	if err == nil && !s.SecurityKeyTouched {
		err = ErrNoTouch
	}

	return s, err
}

// VerifyRightsChange verifies the signature on a request that changes access rights. The nonce is valid once per request
// path, so that one signature can authorize a batch of machine transfers.
func (v *Verifier) VerifyRightsChange(cs wire.ChangeSignature, c wire.AccessChange, path string) (VerifiedSignature, error) {
	sig, err := sshsig.ParseSignature(cs.Signature)
	if err != nil {
		return VerifiedSignature{}, ErrSignature
	}
	pub, err := parseAllowedKey(string(ssh.MarshalAuthorizedKey(sig.PublicKey)))
	if err != nil {
		return VerifiedSignature{}, err
	}
	s, err := v.verify(cs.Nonce, pub, sig, wire.NamespaceChange,
		v.messagesForURLs(func(url string) []byte { return wire.ChangeTextToSign(cs.Nonce, url, c) })...)
	s.requestPath = path
	return s, err
}

// knownURLOrDefault returns the URL that the client used if it is in v.AllPlaneURLs, and
// otherwise v.PlaneURL.
func (v *Verifier) knownURLOrDefault(dialled string) string {
	if v.AllPlaneURLs != nil && slices.Contains(v.AllPlaneURLs(), dialled) {
		return dialled
	}
	return v.PlaneURL
}

// messagesForURLs calls "message" for each of the plane's URLs and returns the results.
func (v *Verifier) messagesForURLs(message func(url string) []byte) [][]byte {
	urls := []string{v.PlaneURL}
	if v.AllPlaneURLs != nil {
		urls = v.AllPlaneURLs()
	}
	var all [][]byte
	for _, url := range urls {
		all = append(all, message(url))
	}
	return all
}

func unarmor(signature string) (*sshsig.Signature, error) {
	if len(signature) > maxSignature {
		return nil, ErrSignature
	}
	sig, err := sshsig.Unarmor([]byte(signature))
	if err != nil {
		return nil, ErrSignature
	}
	return sig, nil
}

// verify verifies the nonce, and that the signature covers one of the given messages.
func (v *Verifier) verify(nonce string, pub ssh.PublicKey, sig *sshsig.Signature, namespace string, messages ...[]byte) (VerifiedSignature, error) {
	v.init()
	head, expires, err := v.parseNonce(nonce)
	if err != nil {
		return VerifiedSignature{}, err
	}
	for _, msg := range messages {
		if sshsig.Verify(bytes.NewReader(msg), sig, pub, sig.HashAlgorithm, namespace) == nil {
			return VerifiedSignature{Key: keyOf(pub), SecurityKeyTouched: hasUserPresence(pub, sig.Signature), nonce: head, nonceExpiresAt: expires}, nil
		}
	}
	return VerifiedSignature{}, ErrSignature
}

// hasUserPresence reports whether sig comes from a security key and has the user-presence flag set. The flag is stored
// after the signature blob and is part of the signed data (see OpenSSH's PROTOCOL.u2f).
func hasUserPresence(pub ssh.PublicKey, sig *ssh.Signature) bool {
	const userPresence = 1
	if t := pub.Type(); t != ssh.KeyAlgoSKED25519 && t != ssh.KeyAlgoSKECDSA256 {
		return false
	}
	return len(sig.Rest) == 5 && sig.Rest[0]&userPresence != 0
}

// VerifySignature verifies an armored signature over a message in a namespace. It returns
// the fingerprint of the key.
func VerifySignature(namespace, message, signature string) (fingerprint string, err error) {
	sig, err := unarmor(signature)
	if err != nil {
		return "", err
	}

	pub, err := parseAllowedKey(string(ssh.MarshalAuthorizedKey(sig.PublicKey)))
	if err != nil {
		return "", err
	}

	if err := sshsig.Verify(strings.NewReader(message), sig, pub, sig.HashAlgorithm, namespace); err != nil {
		return "", ErrSignature
	}

	return ssh.FingerprintSHA256(pub), nil
}

func keyOf(pub ssh.PublicKey) Key {
	bits, rsa := rsaBits(pub)
	return Key{
		SlowToVerify:  rsa && bits > slowRSABits,
		Fingerprint:   ssh.FingerprintSHA256(pub),
		AuthorizedKey: string(bytes.TrimSpace(ssh.MarshalAuthorizedKey(pub))),
	}
}

// ParseKey parses a public key. It returns an error if the key type is not allowed for logins.
func ParseKey(authorized string) (Key, error) {
	pub, err := parseAllowedKey(authorized)
	if err != nil {
		return Key{}, err
	}
	return keyOf(pub), nil
}

func (v *Verifier) parseNonce(nonce string) (head [24]byte, expires time.Time, err error) {
	if len(nonce) != base64.RawURLEncoding.EncodedLen(40) {
		return head, expires, ErrNonce
	}

	raw, err := base64.RawURLEncoding.Strict().DecodeString(nonce)
	if err != nil || len(raw) != 40 || !hmac.Equal(raw[24:], v.nonceMAC(raw[:24])) { // check the length again, because the decoder skips line breaks
		return head, expires, ErrNonce
	}

	copy(head[:], raw)
	made := time.UnixMilli(int64(binary.BigEndian.Uint64(raw)))
	expires = made.Add(nonceLifetime)
	if now := v.Now(); !now.Before(expires) || made.After(now.Add(time.Minute)) {
		return head, expires, ErrNonce
	}

	return head, expires, nil
}

// UseNonce records that the nonce of a signature was used. It returns ErrNonce if the nonce was used before. Call it
// only for registered keys. Otherwise, anybody could fill the plane's memory with used nonces.
func (v *Verifier) UseNonce(s VerifiedSignature) error {
	v.mu.Lock()
	defer v.mu.Unlock()

	of, use := v.usedNoncesByKey[s.Fingerprint], s.nonceUse()
	if _, ok := of[use]; ok {
		return ErrNonce
	}

	if len(of) >= maxUsedNonces {
		of.expire(v.Now())
		if len(of) >= maxUsedNonces {
			return ErrTooManyNonces
		}
	}

	if of == nil {
		of = usedNonces{}
		v.usedNoncesByKey[s.Fingerprint] = of
	}

	of[use] = s.nonceExpiresAt.UnixMilli()
	return nil
}

// ReleaseNonce undoes UseNonce, so that a request can be repeated after the store has failed.
func (v *Verifier) ReleaseNonce(s VerifiedSignature) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.usedNoncesByKey[s.Fingerprint], s.nonceUse())
}

func (u usedNonces) expire(now time.Time) {
	for n, at := range u {
		if now.UnixMilli() >= at {
			delete(u, n)
		}
	}
}

// SweepExpiredNonces forgets expired nonces.
func (v *Verifier) SweepExpiredNonces() {
	v.init()
	v.mu.Lock()
	defer v.mu.Unlock()
	now := v.Now()
	for key, of := range v.usedNoncesByKey {
		of.expire(now)
		if len(of) == 0 {
			delete(v.usedNoncesByKey, key)
		}
	}
}

// parseAllowedKey accepts ed25519, ECDSA and RSA keys, and ed25519 and ECDSA security
// keys. It refuses short RSA keys and certificates.
func parseAllowedKey(s string) (ssh.PublicKey, error) {
	if len(s) > maxKey {
		return nil, ErrKey
	}

	pub, _, options, rest, err := ssh.ParseAuthorizedKey([]byte(s))
	if err != nil || len(options) > 0 || len(bytes.TrimSpace(rest)) > 0 {
		return nil, ErrKey
	}

	switch pub.Type() {
	case ssh.KeyAlgoED25519, ssh.KeyAlgoECDSA256, ssh.KeyAlgoECDSA384, ssh.KeyAlgoECDSA521,
		ssh.KeyAlgoSKED25519, ssh.KeyAlgoSKECDSA256:
		return pub, nil
	case ssh.KeyAlgoRSA:
		if bits, ok := rsaBits(pub); ok && bits >= minRSABits {
			return pub, nil
		}
	}

	return nil, ErrKey
}
