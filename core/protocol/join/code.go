package join

import (
	"crypto/rand"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// secretLength is the number of characters in the secret part of a long code: 100 bits. The plane has a sealed value,
// so it can try secrets without limit.
const secretLength = 20

// LongCodeLength is the number of characters in a long code.
const LongCodeLength = wire.CodeLength + secretLength

const (
	codeAudienceKeyPurpose = "fleet-code-address@v1"
	codeSignerPurpose      = "fleet-code-signer@v1"
)

// Code is an enrollment code. A long code has both parts, and a short code only the first.
type Code struct {
	LookupPart string      // finds the request at the plane; in the form that wire.NormalizeEnrollCode returns
	SecretPart secret.Text // created by the machine, and never sent
}

// NewCode returns a code with a new secret. The plane chooses Code.LookupPart.
func NewCode() Code {
	var b [secretLength]byte
	rand.Read(b[:]) // rand.Read never returns an error
	for i, c := range b {
		b[i] = wire.CodeAlphabet[c%32] // 256 is a multiple of 32, so all characters are equally likely
	}
	return Code{SecretPart: secret.FromString(string(b[:]))}
}

// ParseCode reads a short or a long code, with the same tolerance as wire.NormalizeEnrollCode.
func ParseCode(typed string) (c Code, ok bool) {
	letters, ok := wire.NormalizeCodeChars(typed)
	hasValidLength := len(letters) == wire.CodeLength || len(letters) == LongCodeLength
	if !ok || !hasValidLength {
		return Code{}, false
	}
	return Code{LookupPart: letters[:wire.CodeLength], SecretPart: secret.FromString(letters[wire.CodeLength:])}, true
}

// IsLong reports whether the code has a secret part.
func (c Code) IsLong() bool { return !c.SecretPart.Empty() }

// RevealGrouped returns the whole code in groups of four characters, for the screen of the machine.
func (c Code) RevealGrouped() string {
	var groups []string
	for group := range slices.Chunk([]byte(c.LookupPart+c.SecretPart.Reveal()), 4) {
		groups = append(groups, string(group))
	}
	return strings.Join(groups, "-")
}

// SealAudienceKey seals the machine's order audience and key for the person who enters the long code.
func (c Code) SealAudienceKey(a orderformat.AudienceKey) ([]byte, error) {
	return seal(c.SecretPart, codeAudienceKeyPurpose, a.String())
}

// OpenAudienceKey opens the result of SealAudienceKey.
func (c Code) OpenAudienceKey(sealed []byte) (orderformat.AudienceKey, error) {
	return openAudienceKey(c.SecretPart, codeAudienceKeyPurpose, sealed)
}

// SealApproverKey seals the approver's public key for the machine that shows the long code.
func (c Code) SealApproverKey(key string) ([]byte, error) {
	return seal(c.SecretPart, codeSignerPurpose, key)
}

// OpenApproverKey opens the result of SealApproverKey.
func (c Code) OpenApproverKey(sealed []byte) (key string, err error) {
	return open(c.SecretPart, codeSignerPurpose, sealed)
}
