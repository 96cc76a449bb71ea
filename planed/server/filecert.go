package server

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/text/textfile"
)

// fileCert is a certificate that the operator provides, with --tls-cert or --pages-tls-cert.
//
// Invariant: a reload never replaces a certificate with one that has a defect which the previous one does not have. The
// first certificate is used in spite of its defects, because a proxy in front of the plane may not verify it.
type fileCert struct {
	certFile, keyFile string
	log               hclog.Logger
	current           atomic.Pointer[loadedCert]
}

// loadedCert is a certificate with its key.
type loadedCert struct {
	tls.Certificate
	// firstToExpire is the leaf, or its issuer if that expires first. Later certificates of the chain do not count, because
	// clients ignore an expired cross-certificate.
	firstToExpire *x509.Certificate
}

// load reads the files. Clients reach the certificate at url.
func (f *fileCert) load(url string) error {
	next, err := readCertificate(f.certFile, f.keyFile)
	if err != nil {
		return fmt.Errorf("cannot read the certificate: %w", err)
	}

	now := time.Now()
	outdated := next.checkValidAt(now)
	misnamed := next.checkHostname(url)
	if previous := f.current.Load(); previous != nil {
		if outdated != nil && previous.checkValidAt(now) == nil {
			return fmt.Errorf("%s: %w", f.certFile, outdated)
		}
		if misnamed != nil && previous.checkHostname(url) == nil {
			return fmt.Errorf("%s: %w", f.certFile, misnamed)
		}
	}

	if defect := cmp.Or(outdated, misnamed); defect != nil {
		f.log.Warn("clients will refuse the certificate", "file", f.certFile, "error", defect.Error())
	}

	f.current.Store(next)
	return nil
}

func (f *fileCert) ServerCertificate() (*tls.Certificate, error) {
	return &f.current.Load().Certificate, nil
}

func readCertificate(certFile, keyFile string) (*loadedCert, error) {
	const limit = 1 << 20
	chain, err := textfile.ReadDecoded(certFile, limit)
	if err != nil {
		return nil, err
	}

	key, err := textfile.ReadDecoded(keyFile, limit)
	if err != nil {
		return nil, err
	}

	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return nil, err
	}

	c := &loadedCert{Certificate: pair, firstToExpire: pair.Leaf}
	if len(pair.Certificate) > 1 {
		issuer, err := x509.ParseCertificate(pair.Certificate[1])
		if err == nil && issuer.NotAfter.Before(pair.Leaf.NotAfter) {
			c.firstToExpire = issuer
		}
	}

	return c, nil
}

// checkValidAt returns an error unless the certificate is valid at this time.
func (c *loadedCert) checkValidAt(now time.Time) error {
	if now.Before(c.Leaf.NotBefore) {
		return fmt.Errorf("the certificate is not valid before %s", printable.LocalTime(c.Leaf.NotBefore))
	}
	return checkNotExpired(c.firstToExpire, now)
}

// checkHostname returns an error unless the certificate is valid for the host of url.
func (c *loadedCert) checkHostname(url string) error {
	if c.Leaf.VerifyHostname(wire.URLHostname(url)) != nil {
		return fmt.Errorf("the certificate is not valid for the host of %s", url)
	}
	return nil
}

func checkNotExpired(c *x509.Certificate, now time.Time) error {
	if now.After(c.NotAfter) {
		return fmt.Errorf("the certificate %q expired at %s", c.Subject.CommonName, printable.LocalTime(c.NotAfter))
	}
	return nil
}

// reload reads the files again, and logs the result.
func (f *fileCert) reload(url string) {
	if err := f.load(url); err != nil {
		f.log.Error("cannot reload the certificate, keeping the previous one", "error", err.Error())
		return
	}
	f.log.Info("certificate reloaded", "file", f.certFile)
}

// openPagesCertificate reads the certificate for the second name of the pages, if there is one.
func (s *Server) openPagesCertificate() error {
	o := s.opts
	if o.PagesCertFile == "" {
		return nil
	}
	s.pagesCert = &fileCert{certFile: o.PagesCertFile, keyFile: o.PagesKeyFile, log: o.Log}
	return s.pagesCert.load(o.PagesURL)
}

// wantsPagesCertificate reports whether a client gets the certificate of the pages. If the plane itself has or had that name,
// its own certificate wins, because machines can trust no other.
func (s *Server) wantsPagesCertificate(hello *tls.ClientHelloInfo) bool {
	named := func(url string) bool { return strings.EqualFold(wire.URLHostname(url), hello.ServerName) }
	return s.pagesCert != nil && named(s.opts.PagesURL) && !slices.ContainsFunc(s.urlSetting.All(), named)
}

// pageOrigins returns the URLs from which the pages accept forms.
func (s *Server) pageOrigins() []string {
	if s.opts.PagesURL == "" {
		return s.urlSetting.All()
	}
	return append(slices.Clone(s.urlSetting.All()), s.opts.PagesURL)
}
