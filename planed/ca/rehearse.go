package ca

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// SelfTest tests the CA. It issues a throwaway server certificate and machine certificate, and verifies both against
// the given roots.
func (a *Authority) SelfTest(now time.Time, roots ...*x509.Certificate) error {
	pool := x509.NewCertPool()
	for _, r := range roots {
		pool.AddCert(r)
	}

	leaf, err := a.issueServerCert(now)
	if err != nil {
		return err
	}

	u, err := url.Parse(a.PlaneURL)
	if err != nil {
		return err
	}

	if err := verifyChain(leaf, pool, u.Hostname(), x509.ExtKeyUsageServerAuth, now); err != nil {
		return fmt.Errorf("cannot verify a server certificate: %w", err)
	}

	key, err := NewKey()
	if err != nil {
		return err
	}

	id := wire.NewMachineID()
	_, c, err := a.IssueMachineCert(CertRequest{PublicKey: &key.PublicKey}, id, now, now.Add(time.Hour))
	if err != nil {
		return err
	}

	own := &tls.Certificate{Certificate: [][]byte{c.Raw, a.Intermediate.Raw}, Leaf: c}
	for _, more := range a.CrossSignedIntermediates {
		own.Certificate = append(own.Certificate, more.Raw)
	}

	if err := verifyChain(own, pool, "", x509.ExtKeyUsageClientAuth, now); err != nil {
		return fmt.Errorf("cannot verify a machine certificate: %w", err)
	}
	if verifyChain(own, pool, "", x509.ExtKeyUsageServerAuth, now) == nil {
		return errors.New("a machine certificate would be accepted as a server certificate")
	}
	if got, err := a.MachineID(c, now); err != nil || got != id {
		return errors.New("a machine certificate does not contain the machine ID")
	}

	return nil
}

func verifyChain(c *tls.Certificate, roots *x509.CertPool, host string, use x509.ExtKeyUsage, now time.Time) error {
	rest := x509.NewCertPool()
	for _, raw := range c.Certificate[1:] {
		i, err := x509.ParseCertificate(raw)
		if err != nil {
			return err
		}
		rest.AddCert(i)
	}
	_, err := c.Leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: rest, DNSName: host, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{use}})
	return err
}

// RehearseRootRotation creates a root and an intermediate in memory and simulates switching to them. While both
// roots are trusted, certificates issued under either must be accepted. While only the current root is
// trusted, certificates issued under the new root must be refused.
func (a *Authority) RehearseRootRotation(now time.Time) error {
	rootKey, err := NewKey()
	if err != nil {
		return err
	}

	key, err := NewKey()
	if err != nil {
		return err
	}

	root, err := NewRoot(rootKey, now)
	if err != nil {
		return err
	}

	inter, err := NewIntermediate(root, rootKey, key, now)
	if err != nil {
		return err
	}

	next := &Authority{Root: root, Intermediate: inter, IntermediateKey: key, PlaneURL: a.PlaneURL, Now: a.Now,
		TrustDomain: a.TrustDomain, ExtraRoots: a.TrustedRoots()}
	for _, side := range []*Authority{a, next} {
		if err := side.SelfTest(now, next.TrustedRoots()...); err != nil {
			return fmt.Errorf("cannot verify certificates while both roots are trusted: %w", err)
		}
	}

	if next.SelfTest(now, a.TrustedRoots()...) == nil {
		return errors.New("certificates from the new root unexpectedly verify against the current root")
	}

	return nil
}
