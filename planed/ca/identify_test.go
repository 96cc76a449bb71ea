package ca

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestIdentifyAcceptsOnlyCurrentMachineCertificate(t *testing.T) { // R27
	s, id, now := &Authority{TrustDomain: "plane.example"}, wire.NewMachineID(), time.Now()
	for name, change := range map[string]func(*x509.Certificate){
		"server usage":  func(c *x509.Certificate) { c.ExtKeyUsage = append(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth) },
		"unknown usage": func(c *x509.Certificate) { c.UnknownExtKeyUsage = append(c.UnknownExtKeyUsage, []int{1, 2}) },
		"authority":     func(c *x509.Certificate) { c.IsCA = true },
		"two URIs":      func(c *x509.Certificate) { c.URIs = append(c.URIs, c.URIs[0]) },
		"host name":     func(c *x509.Certificate) { c.DNSNames = []string{"plane.example"} },
		"other plane":   func(c *x509.Certificate) { c.URIs[0].Host = "other.example" },
		"malformed ID":  func(c *x509.Certificate) { c.URIs[0].Path += "/x" },
		"expired":       func(c *x509.Certificate) { c.NotAfter = now.Add(-time.Second) },
		"not valid yet": func(c *x509.Certificate) { c.NotBefore = now.Add(time.Second) },
	} {
		c := &x509.Certificate{ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}, NotBefore: now, NotAfter: now}
		c.URIs = append(c.URIs, MachineSPIFFEID(s.TrustDomain, id))
		if got, err := s.MachineID(c, now); got != id || err != nil {
			t.Fatalf("got %q, error %v; want %q", got, err, id)
		}
		change(c)
		if _, err := s.MachineID(c, now); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestRequestProvesItsKeyAndAsksForNothing(t *testing.T) { // R27
	for name, c := range map[string]struct {
		curve   elliptic.Curve
		subject string
		hosts   []string
		flip    byte
	}{
		"valid":         {curve: elliptic.P256()},
		"other curve":   {curve: elliptic.P384()},
		"subject":       {curve: elliptic.P256(), subject: "plane"},
		"extension":     {curve: elliptic.P256(), hosts: []string{"plane.example"}},
		"bad signature": {curve: elliptic.P256(), flip: 1},
	} {
		key, err := ecdsa.GenerateKey(c.curve, rand.Reader)
		if err != nil {
			t.Fatal(err)
		}

		template := &x509.CertificateRequest{DNSNames: c.hosts}
		template.Subject.CommonName = c.subject
		der, err := x509.CreateCertificateRequest(rand.Reader, template, key)
		if err != nil {
			t.Fatal(err)
		}

		der[len(der)-1] ^= c.flip
		_, err = ParseCertRequest(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})))
		if (err == nil) != (name == "valid") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestRetiredRootIsNotTrusted(t *testing.T) { // R26, R27
	former := &x509.Certificate{Raw: []byte("former")}
	s := &Authority{Root: &x509.Certificate{Raw: []byte("current")}, ExtraRoots: []*x509.Certificate{former}}
	for _, s.RetiredRoots = range [][]*x509.Certificate{nil, {former}} {
		if got := slices.Contains(s.TrustedRoots(), former); got != (s.RetiredRoots == nil) {
			t.Errorf("%d retired roots: got trusted %t", len(s.RetiredRoots), got)
		}
	}
}
