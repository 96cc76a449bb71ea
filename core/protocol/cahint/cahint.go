// Package cahint lets a client say which of a plane's certificates it can verify. It verifies nothing itself.
//
// A plane can have two certificates for one URL: that of its own CA, and that of planed serve --tls-cert. A client that
// pins a root of the plane's own CA names this root in its TLS hello, as one more application protocol (ALPN). No server
// selects such a protocol. The hint only chooses a certificate, which the client then verifies as usual.
package cahint

import (
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"strings"
)

const (
	prefix = "fleet-root/"
	// Any asks for the certificate of the plane's own CA, whatever its root is.
	Any = prefix + "any"
	// maxHints limits the hints in one hello.
	maxHints = 4
)

// PlaneRootNamePrefix begins the common name of each root that a plane creates.
const PlaneRootNamePrefix = "fleet root "

// IsPlaneCreatedRoot reports whether a plane has created this root, judging by its name.
func IsPlaneCreatedRoot(root *x509.Certificate) bool {
	return strings.HasPrefix(root.Subject.CommonName, PlaneRootNamePrefix)
}

// ALPNForKeyID returns the hint for the root with this subject key identifier.
func ALPNForKeyID(keyID []byte) string {
	return prefix + hex.EncodeToString(keyID[:min(len(keyID), 4)])
}

// IsALPNHint reports whether an application protocol is a hint.
func IsALPNHint(protocol string) bool { return strings.HasPrefix(protocol, prefix) }

// ALPNForRoots returns the hints of a client that trusts these roots.
func ALPNForRoots(rootsPEM string) (hints []string) {
	for block, rest := pem.Decode([]byte(rootsPEM)); block != nil && len(hints) < maxHints; block, rest = pem.Decode(rest) {
		root, err := x509.ParseCertificate(block.Bytes)
		if err == nil && IsPlaneCreatedRoot(root) {
			hints = append(hints, ALPNForKeyID(root.SubjectKeyId))
		}
	}
	return hints
}
