package planecert

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"strings"
	"testing"
)

func TestIssuerIsSafeToPrint(t *testing.T) {
	for _, c := range []struct {
		name      string
		issuer    pkix.Name
		want      string
		fromPlane bool
	}{
		{"another plane", pkix.Name{CommonName: "fleet intermediate 01"}, `"fleet intermediate 01"`, true},
		{"only an organization", pkix.Name{Organization: []string{"Acme"}}, `"O=Acme"`, false},
		{"control characters", pkix.Name{CommonName: "a\x1b[2J\nb"}, `"a\x1b[2J\nb"`, false},
		{"too long", pkix.Name{CommonName: strings.Repeat("a", 65)}, `"` + strings.Repeat("a", 64) + `"`, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			cert := &x509.Certificate{Issuer: c.issuer}
			if got := IssuerName(cert); got != c.want || HasPlaneIssuerName(cert) != c.fromPlane {
				t.Errorf("got %s and %t, want %s and %t", got, HasPlaneIssuerName(cert), c.want, c.fromPlane)
			}
		})
	}
}
