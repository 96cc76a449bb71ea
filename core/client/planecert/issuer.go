package planecert

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
)

// TLSInspectionHint is the remedy for a certificate from an issuer for which HasPlaneIssuerName is false.
const TLSInspectionHint = "if the network uses TLS inspection or a captive portal, it must exempt the plane's host name"

// RejectedCertificate returns the server's certificate that caused err, or nil.
func RejectedCertificate(err error) *x509.Certificate {
	failure, ok := errors.AsType[*tls.CertificateVerificationError](err)
	if !ok || len(failure.UnverifiedCertificates) == 0 {
		return nil
	}
	return failure.UnverifiedCertificates[0]
}

// IssuerName returns the name of a certificate's issuer: quoted, escaped and shortened.
func IssuerName(c *x509.Certificate) string {
	return fmt.Sprintf("%.64q", cmp.Or(c.Issuer.CommonName, c.Issuer.String()))
}

// HasPlaneIssuerName reports whether some plane's own CA seems to have issued the certificate. Anyone can use such a name, so the
// result may only select a hint.
func HasPlaneIssuerName(c *x509.Certificate) bool {
	return strings.HasPrefix(c.Issuer.CommonName, "fleet intermediate ")
}
