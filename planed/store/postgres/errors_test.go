package postgres

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestCertificateErrorsNameTheirCause(t *testing.T) {
	outOfDate := func(from, to int) error {
		cert := &x509.Certificate{NotBefore: time.Date(from, 1, 1, 0, 0, 0, 0, time.UTC), NotAfter: time.Date(to, 1, 1, 0, 0, 0, 0, time.UTC)}
		return x509.CertificateInvalidError{Cert: cert, Reason: x509.Expired}
	}

	for _, c := range []struct {
		name string
		err  error
		want string
	}{
		{"expired", &tls.CertificateVerificationError{Err: outOfDate(2000, 2001)}, "certificate expired at 2001-01-01"},
		{"expired, with verify-ca", outOfDate(2000, 2001), "certificate expired at 2001-01-01"},
		{"not valid yet", &tls.CertificateVerificationError{Err: outOfDate(3000, 3001)}, "not valid before 3000-01-01"},
		{"unknown CA", &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}, "not trusted"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := wrapDBError(fmt.Errorf("tls error: %w", c.err)).Error(); !strings.Contains(got, c.want) {
				t.Errorf("got %q, want text containing %q", got, c.want)
			}
		})
	}
}
