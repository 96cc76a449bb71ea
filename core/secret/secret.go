// Package secret defines the types for secrets and their digests. A secret cannot be printed, logged or
// marshalled by accident, because every such conversion returns the same fixed text. Only Reveal returns
// the secret, so a search for Reveal finds every place that uses one.
//
// The package does not know who owns a secret or what the secret gives access to.
package secret

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
)

// redacted is printed instead of a secret.
const redacted = "[secret]"

// Text holds a secret string. The zero value is empty. To compare secrets, pass their digests to Match,
// because == is not constant-time.
type Text struct{ s string }

// New returns a new secret: the prefix and 256 random bits as 43 characters of unpadded
// base64url. People and leak scanners recognize the kind of secret by its prefix.
func New(prefix string) Text {
	var b [32]byte
	rand.Read(b[:])
	return Text{prefix + base64.RawURLEncoding.EncodeToString(b[:])}
}

// FromString wraps s as a secret. It trims surrounding white space, because secrets read from files often end in a
// newline.
func FromString(s string) Text { return Text{strings.TrimSpace(s)} }

// Reveal returns the secret itself.
func (t Text) Reveal() string { return t.s }

// Empty reports whether the secret is empty.
func (t Text) Empty() bool { return t.s == "" }

// Digest returns the SHA-256 of the secret.
func (t Text) Digest() Digest {
	var b [64]byte // on the stack, so that a secret of usual length needs no allocation
	return sha256.Sum256(append(b[:0], t.s...))
}

func (t Text) String() string               { return redacted }
func (t Text) GoString() string             { return redacted }
func (t Text) Format(f fmt.State, _ rune)   { io.WriteString(f, redacted) }
func (t Text) MarshalText() ([]byte, error) { return []byte(redacted), nil }
func (t Text) MarshalJSON() ([]byte, error) { return []byte(`"` + redacted + `"`), nil }
func (t Text) LogValue() slog.Value         { return slog.StringValue(redacted) }

// Digest is the SHA-256 of a secret. Programs store and compare only digests.
type Digest [sha256.Size]byte

var errMalformedDigest = errors.New("a digest must have 64 hexadecimal digits")

// ParseDigest parses 64 hexadecimal digits.
func ParseDigest(s string) (Digest, error) {
	var d Digest
	if len(s) != hex.EncodedLen(len(d)) {
		return d, errMalformedDigest
	}
	if _, err := hex.Decode(d[:], []byte(s)); err != nil {
		return d, errMalformedDigest
	}
	return d, nil
}

// Hex returns the digest as 64 lower-case hexadecimal digits.
func (d Digest) Hex() string { return hex.EncodeToString(d[:]) }

// String returns the first four bytes in hex: enough to tell digests apart in messages without disclosing
// them.
func (d Digest) String() string { return "sha256:" + hex.EncodeToString(d[:4]) + "…" }

// IsZero reports whether the digest was never set.
func (d Digest) IsZero() bool { return d == Digest{} }

// Match returns the index of the candidate that equals the presented digest, or -1. It always
// compares all candidates, in constant time. A zero candidate never matches, so a missing
// expected value denies access (R24).
func Match(presented Digest, candidates ...Digest) int {
	found := -1
	for i := range candidates {
		eq := subtle.ConstantTimeCompare(presented[:], candidates[i][:])
		var zero Digest
		set := 1 - subtle.ConstantTimeCompare(zero[:], candidates[i][:])
		found = subtle.ConstantTimeSelect(eq&set, i, found)
	}
	return found
}
