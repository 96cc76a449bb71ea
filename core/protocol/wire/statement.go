package wire

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"slices"
	"strings"
	"time"
)

// SchemaStatement is the schema of MaterialStatement.
const SchemaStatement = "fleet.material-statement/v1"

// MaxStatement is the maximum size of a statement, in bytes. Its signature has the same limit.
const MaxStatement = 32 << 10

const (
	maxPlanes  = 64
	maxRoots   = 4
	maxVersion = 1<<31 - 1
)

// MaterialStatement tells machines the plane's new URL or its new root certificates. A
// person signs the JSON bytes in NamespaceMaterial. Machines trust only that
// signature, not the plane that delivers it.
type MaterialStatement struct {
	Schema string `json:"schema"`
	Kind   string `json:"kind"` // MaterialURL or MaterialTrust
	// Version increases with every statement of the same kind. A machine accepts only a version higher than
	// the one that it already has.
	Version int64 `json:"version"`
	// PlaneURLs identifies the intended plane by its current URLs. A machine that belongs to a different plane
	// ignores the statement.
	PlaneURLs []string   `json:"planes"`
	NewURL    string     `json:"url,omitempty"`       // set only if Kind is MaterialURL
	RootsPEM  string     `json:"roots_pem,omitempty"` // only if Kind is MaterialTrust: all trusted roots in PEM, or SystemRoots
	SignedAt  HashedTime `json:"signed_at"`
}

// MaxStatementVersion returns the highest MaterialStatement version that may be signed at time t: the number of minutes
// since 1970. The plane chooses the versions, so without a cap a compromised plane could trick a person into
// signing the largest possible version, which no later statement could supersede. Because the cap keeps rising,
// a higher version is always available a minute later.
func MaxStatementVersion(t time.Time) int64 { return t.Unix() / 60 }

// URLOrRoots returns the new URL, or the new roots in PEM.
func (s *MaterialStatement) URLOrRoots() string {
	if s.Kind == MaterialURL {
		return s.NewURL
	}
	return s.RootsPEM
}

var (
	errStatement      = errors.New("it is not a valid statement about a plane")
	errStatementLong  = errors.New("it is longer than 32 KiB")
	errStatementPlane = errors.New(
		"it must list 1 to 64 different plane URLs in the form https://host or https://host:port, in lower case and without port 443")
	errStatementURL   = errors.New("its URL is not in the form https://host or https://host:port, in lower case and without port 443")
	errStatementRoots = errors.New("its roots are not 1 to 4 PEM certificates")
)

// ParseStatement parses and validates a statement. It rejects unknown fields, and it rejects URLs that are not
// normalized (see NormalizePlaneURL), so that the signed text is unambiguous.
func ParseStatement(b []byte) (*MaterialStatement, error) {
	if len(b) > MaxStatement {
		return nil, errStatementLong
	}

	var s MaterialStatement
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if d.Decode(&s) != nil {
		return nil, errStatement
	}

	if _, err := d.Token(); err != io.EOF {
		return nil, errStatement
	}

	return &s, s.Check()
}

// Check returns an error unless every field is valid.
func (s *MaterialStatement) Check() error {
	if s.Schema != SchemaStatement || s.Version < 1 || s.Version > maxVersion || s.SignedAt.IsZero() {
		return errStatement
	}
	if len(s.PlaneURLs) == 0 || len(s.PlaneURLs) > maxPlanes {
		return errStatementPlane
	}

	for i, p := range s.PlaneURLs {
		if u, err := NormalizePlaneURL(p); err != nil || u != p || slices.Contains(s.PlaneURLs[:i], p) {
			return errStatementPlane
		}
	}

	switch s.Kind {
	case MaterialURL:
		if s.RootsPEM != "" {
			return errStatement
		}
		if u, err := NormalizePlaneURL(s.NewURL); err != nil || u != s.NewURL {
			return errStatementURL
		}
	case MaterialTrust:
		if s.NewURL != "" {
			return errStatement
		}
		if s.RootsPEM != SystemRoots && !isPEMRoots(s.RootsPEM) {
			return errStatementRoots
		}
	default:
		return errStatement
	}

	return nil
}

// isPEMRoots reports whether text contains 1 to 4 PEM certificates and nothing else.
// It does not parse the certificates.
func isPEMRoots(text string) bool {
	n := 0
	for rest := []byte(text); ; n++ {
		if len(bytes.TrimSpace(rest)) == 0 {
			return n >= 1 && n <= maxRoots
		}
		if !strings.HasPrefix(string(bytes.TrimLeft(rest, "\r\n")), "-----BEGIN ") {
			return false
		}
		block, after := pem.Decode(rest)
		if block == nil || block.Type != "CERTIFICATE" || len(block.Headers) > 0 {
			return false
		}
		rest = after
	}
}

// SystemRoots stands for the trust store of the operating system, wherever root certificates are expected as PEM.
const SystemRoots = "system"
