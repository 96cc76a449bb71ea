// Package planecert verifies the plane's certificate for a machine, when it joins and when it checks in. It does so as
// crypto/tls does, with three exceptions.
//
// # A clock that is behind
//
// A board without a clock starts in 1970. If the plane's certificate is not valid yet, it is verified for the moment at
// which it becomes valid, and accepted if the chain then ends in a pinned root of the plane's own CA. This is safe:
//
//   - Only the plane's CA can issue such a certificate, and it issues none for the future. So "not valid yet" shows a
//     wrong clock, and says nothing about the server.
//   - The machine would accept the same certificate if its clock were set forward. An attacker who answers its NTP
//     requests can already do that, so the exception gives them nothing new.
//
// The price is that a machine without the time cannot tell that a stolen key of the plane has expired. Only a rotation
// of the root takes that key's power away. Public roots get no exception, because domains change hands, and their
// former owners keep expired certificates.
//
// # A clock that is ahead
//
// A weak battery can move a clock weeks ahead, and the repair that would set it arrives through the plane. If the certificate has
// expired by the machine's clock, it is verified again for a time that the plane's clock is known to have reached (see
// ConfigWithKnownTime), and again only with a root of the plane's own CA. This second try rejects nothing that the first accepts.
//
// The price is that a stolen key still convinces a machine that has been switched off since before that key expired.
//
// # New roots of the system
//
// Package x509 reads the system's roots once. If they do not verify the plane, their files are read again.
//
// The package must know nothing about requests and credentials.
package planecert

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/alpn"
	"fleet.example/fleet/core/protocol/cahint"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/textfile"
)

// Config returns the configuration for connections to the plane at url. `roots` has the certificates of rootsPEM. If it is
// nil, the system's roots are trusted.
func Config(url, rootsPEM string, roots *x509.CertPool) *tls.Config {
	return ConfigWithKnownTime(url, rootsPEM, roots, func() time.Time { return time.Time{} })
}

// ConfigWithKnownTime is like Config, but also tolerates a clock that is ahead. knownTime() returns a time that the plane's clock
// has reached, or the zero time.
func ConfigWithKnownTime(url, rootsPEM string, roots *x509.CertPool, knownTime func() time.Time) *tls.Config {
	host := wire.URLHostname(url)
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         append([]string{alpn.HTTP, alpn.Machine}, cahint.ALPNForRoots(rootsPEM)...),
		RootCAs:            roots,
		InsecureSkipVerify: true, // VerifyConnection takes the place of the default verification
		VerifyConnection: func(state tls.ConnectionState) error {
			if err := verify(state.PeerCertificates, host, roots, time.Now(), knownTime()); err != nil {
				return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
			}
			return nil
		},
	}
}

// Verify returns nil if the chain, which begins with the server's certificate, is valid for the host.
func Verify(chain []*x509.Certificate, host string, roots *x509.CertPool, now time.Time) error {
	return verify(chain, host, roots, now, time.Time{})
}

func verify(chain []*x509.Certificate, host string, roots *x509.CertPool, now, known time.Time) error {
	if len(chain) == 0 || host == "" { // without a host, Verify would accept any name
		return errors.New("the server has no certificate, or the plane's URL has no host")
	}

	leaf := chain[0]
	opts := x509.VerifyOptions{DNSName: host, Roots: roots, Intermediates: x509.NewCertPool(), CurrentTime: now}
	for _, c := range chain[1:] {
		opts.Intermediates.AddCert(c)
	}

	_, err := leaf.Verify(opts)
	switch {
	case err == nil:
	case roots != nil && now.Before(leaf.NotBefore):
		if isValidUnderOwnRoot(leaf, opts, now) {
			return nil
		}
	case roots != nil && !known.IsZero() && now.After(leaf.NotAfter):
		if isValidUnderOwnRoot(leaf, opts, known) {
			return nil
		}
	case roots == nil && runtime.GOOS == "linux" && errors.As(err, new(x509.UnknownAuthorityError)):
		opts.Roots = readSystemRoots()
		_, err = leaf.Verify(opts)
	}

	return err
}

// isValidUnderOwnRoot reports whether the plane's own CA vouches for the leaf at a time, or later when it becomes valid.
func isValidUnderOwnRoot(leaf *x509.Certificate, opts x509.VerifyOptions, at time.Time) bool {
	opts.CurrentTime = at
	if at.Before(leaf.NotBefore) {
		opts.CurrentTime = leaf.NotBefore
	}
	paths, _ := leaf.Verify(opts)
	return slices.ContainsFunc(paths, func(path []*x509.Certificate) bool { return cahint.IsPlaneCreatedRoot(path[len(path)-1]) })
}

// maxRootsFileBytes limits a file of the system's roots, in bytes.
const maxRootsFileBytes = 8 << 20

// readSystemRoots reads the roots of a Linux system from the places that package x509 uses.
func readSystemRoots() *x509.CertPool {
	bundles := []string{"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem",
		"/etc/pki/tls/cacert.pem", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/cert.pem"}
	if file := os.Getenv("SSL_CERT_FILE"); file != "" {
		bundles = []string{file}
	}

	dirs := []string{"/etc/ssl/certs", "/etc/pki/tls/certs"}
	if list := os.Getenv("SSL_CERT_DIR"); list != "" {
		dirs = filepath.SplitList(list)
	}

	pool := x509.NewCertPool()
	add := func(file string) bool {
		text, err := textfile.ReadDecoded(file, maxRootsFileBytes)
		return err == nil && pool.AppendCertsFromPEM(text)
	}

	for _, file := range bundles {
		if add(file) {
			break
		}
	}

	for _, dir := range dirs {
		entries, _ := os.ReadDir(dir) // most systems lack one of the directories
		for _, entry := range entries {
			add(filepath.Join(dir, entry.Name()))
		}
	}

	return pool
}
