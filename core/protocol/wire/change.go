package wire

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"strings"
)

// CodeSignatureRequired (403) means that the request needs a ChangeSignature. If the person must also touch a
// security key, the plane returns CodeTouchRequired instead.
const CodeSignatureRequired = "signature_required"

// HeaderSignature is the request header that contains a ChangeSignature.
const HeaderSignature = "Fleet-Signature"

// AccessChange describes an API request that modifies access rights, which a person must sign with their SSH key
// (R8). The signature is sent in a header and not in the body, because older planes refuse unknown fields in a
// body.
type AccessChange struct {
	Method     string
	Path       string // normalized by normalizeChangePath
	BodyDigest [sha256.Size]byte
}

// NewAccessChange returns the AccessChange for a request. The path must be URL-escaped.
func NewAccessChange(method, path string, body []byte) AccessChange {
	return AccessChange{Method: method, Path: normalizeChangePath(path), BodyDigest: sha256.Sum256(body)}
}

// normalizeChangePath normalizes a request path for signing. In an ownership transfer, it replaces the machine ID with
// "*", so that one signature can cover the transfer of many machines to the same person.
func normalizeChangePath(path string) string {
	id, ok := strings.CutPrefix(path, PathMachines+"/")
	if id, transfer := strings.CutSuffix(id, "/transfer"); ok && transfer && IsMachineID(id) {
		return PathMachines + "/*/transfer"
	}
	return path
}

// ChangeTextToSign returns the bytes that a person signs in NamespaceChange: the plane's nonce,
// its URL, and the change.
func ChangeTextToSign(nonce, url string, c AccessChange) []byte {
	return []byte("fleet change\nnonce " + nonce + "\nurl " + url + "\n" + c.Method + " " + c.Path + "\nbody " + hex.EncodeToString(c.BodyDigest[:]) + "\n")
}

// ChangeSignature is a signature over a ChangeTextToSign.
type ChangeSignature struct {
	Nonce     string // the Nonce of a ChallengeAnswer
	Signature []byte // SSHSIG without armor; it contains the public key
}

// maxChangeSignature is the maximum length of the HeaderSignature value, in bytes. The largest RSA key that
// ssh-keygen creates (16,384 bits) needs about 5,700 bytes.
const maxChangeSignature = 8 << 10

var errChangeSignature = errors.New("it must contain a nonce and a signature in base64")

// String returns the value of HeaderSignature.
func (s ChangeSignature) String() string {
	return s.Nonce + " " + base64.RawURLEncoding.EncodeToString(s.Signature)
}

// ParseChangeSignature parses the value of HeaderSignature.
func ParseChangeSignature(text string) (ChangeSignature, error) {
	nonce, signature, ok := strings.Cut(text, " ")
	if !ok || nonce == "" || len(text) > maxChangeSignature {
		return ChangeSignature{}, errChangeSignature
	}
	raw, err := base64.RawURLEncoding.Strict().DecodeString(signature)
	if err != nil || len(raw) == 0 || strings.ContainsAny(signature, "\r\n") { // even strict decoding skips line breaks
		return ChangeSignature{}, errChangeSignature
	}
	return ChangeSignature{Nonce: nonce, Signature: raw}, nil
}
