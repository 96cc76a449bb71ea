package plane

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"time"
)

// ClockError means that the server presented the plane's certificate, but by this machine's clock the
// certificate has expired or is not valid yet. This error says nothing about the machine's credential (R22,
// R27).
type ClockError struct {
	// MinSkew is a lower bound on this machine's clock error: how far the current time lies outside the certificate's
	// validity period. It is positive if the clock is ahead.
	MinSkew             time.Duration
	NotBefore, NotAfter time.Time
}

// Error names the zone, because people elsewhere read the text too.
func (e *ClockError) Error() string {
	if e.MinSkew < 0 {
		return fmt.Sprintf("the plane's certificate is not valid before %s UTC: this machine's clock is at least %s behind, or the plane's clock is ahead",
			e.NotBefore.UTC().Format(time.DateTime), describeDuration(-e.MinSkew))
	}
	return fmt.Sprintf("the plane's certificate expired at %s UTC: this machine's clock is at least %s ahead, or the certificate was not renewed",
		e.NotAfter.UTC().Format(time.DateTime), describeDuration(e.MinSkew))
}

// describeDuration formats a duration for people to read, using years or days if it is long.
func describeDuration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d >= 2*365*day:
		return fmt.Sprintf("%d years", d/(365*day))
	case d >= 2*day:
		return fmt.Sprintf("%d days", d/day)
	}
	return d.Round(time.Second).String()
}

// diagnoseClockSkew returns a ClockError if the plane's certificate failed verification only because `now` is outside
// its validity period. It returns nil if the host name or the chain is wrong too, as with a captive portal's
// expired certificate.
func (c *Client) diagnoseClockSkew(err error, now time.Time) *ClockError {
	failed, ok := errors.AsType[*tls.CertificateVerificationError](err)
	if !ok || len(failed.UnverifiedCertificates) == 0 {
		return nil
	}

	u, perr := url.Parse(c.baseURL)
	if perr != nil {
		return nil
	}

	certs := failed.UnverifiedCertificates
	off := &ClockError{NotBefore: certs[0].NotBefore, NotAfter: certs[0].NotAfter}
	opts := x509.VerifyOptions{Roots: c.roots, DNSName: u.Hostname(), Intermediates: x509.NewCertPool()}
	for _, cert := range certs[1:] {
		opts.Intermediates.AddCert(cert)
		if cert.NotBefore.After(off.NotBefore) {
			off.NotBefore = cert.NotBefore
		}
		if cert.NotAfter.Before(off.NotAfter) {
			off.NotAfter = cert.NotAfter
		}
	}

	switch {
	case now.Before(off.NotBefore):
		off.MinSkew = now.Sub(off.NotBefore)
	case now.After(off.NotAfter):
		off.MinSkew = now.Sub(off.NotAfter)
	default:
		return nil
	}

	for _, at := range []time.Time{off.NotBefore, off.NotAfter} {
		opts.CurrentTime = at
		if _, err := certs[0].Verify(opts); err == nil {
			return off
		}
	}

	return nil
}
