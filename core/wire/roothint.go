package wire

import (
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"strings"
)

// SystemRoots stands for the trust store of the operating system, wherever root certificates are expected as PEM.
const SystemRoots = "system"

// A plane can have two certificates for one URL: that of its own CA, and that of planed serve --tls-cert. A client that
// pins a root of the plane's own CA names this root in its TLS hello, as one more application protocol (ALPN). No server
// selects such a protocol. The hint only chooses a certificate, which the client then verifies as usual.
const (
	rootHintPrefix = "fleet-root/"
	// AnyRootHint asks for the certificate of the plane's own CA, whatever its root is.
	AnyRootHint = rootHintPrefix + "any"
)

// OwnRootName begins the common name of each root that a plane creates.
const OwnRootName = "fleet root "

// IsOwnRoot reports whether a plane has created this root, judging by its name.
func IsOwnRoot(root *x509.Certificate) bool {
	return strings.HasPrefix(root.Subject.CommonName, OwnRootName)
}

// RootHint returns the hint for the root with this subject key identifier.
func RootHint(keyID []byte) string {
	return rootHintPrefix + hex.EncodeToString(keyID[:min(len(keyID), 4)])
}

// RootHints returns the hints of a client that trusts these roots.
func RootHints(rootsPEM string) (hints []string) {
	for block, rest := pem.Decode([]byte(rootsPEM)); block != nil && len(hints) < maxRoots; block, rest = pem.Decode(rest) {
		root, err := x509.ParseCertificate(block.Bytes)
		if err == nil && IsOwnRoot(root) {
			hints = append(hints, RootHint(root.SubjectKeyId))
		}
	}
	return hints
}
