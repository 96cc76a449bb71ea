package depot

import (
	"crypto/sha256"
	"errors"
	"slices"

	"filippo.io/age"

	"fleet.example/fleet/core/protocol/machinekey"
)

// A machine's signature is a stanza in the object's age header. A reader that does not know it skips it, as it skips the
// stanzas for other readers.
const signatureType = "fleet-machine-signature"

// ErrUnsigned means that an object lacks the signature of its machine's recorded key.
var ErrUnsigned = errors.New("the depot returned data that the machine did not sign: either it is forged, or the agent was rolled back")

// MachineSigner signs the objects of a machine. With a nil Key, they stay unsigned.
type MachineSigner struct {
	Machine string
	Key     *machinekey.Key
}

// ExpectedSigner says whose signature an object needs. With an empty Key, it needs none.
type ExpectedSigner struct {
	Machine string
	Key     machinekey.Public
}

// signedMessage is what a machine signs. The header is not encrypted, so the digest is keyed: otherwise the depot could test
// guesses of the body against the signature.
func (o Object) signedMessage(flags, body []byte) []byte {
	digest := sha256.Sum256(body)
	return o.mac(slices.Concat([]byte(signatureType), flags, digest[:]))
}

// signatureStanza puts a signature into a header in the place of a reader.
type signatureStanza struct{ signature []byte }

// Wrap implements age.Recipient. It does not use the file's key.
func (s *signatureStanza) Wrap([]byte) ([]*age.Stanza, error) {
	return []*age.Stanza{{Type: signatureType, Body: s.signature}}, nil
}

// signatureCapture is a reader's identity that also keeps the signature.
type signatureCapture struct {
	age.Identity
	signature []byte
}

// Unwrap implements age.Identity.
func (c *signatureCapture) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	for _, stanza := range stanzas {
		if stanza.Type == signatureType {
			c.signature = stanza.Body
		}
	}
	return c.Identity.Unwrap(stanzas)
}
