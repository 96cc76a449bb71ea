package planecert

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/cahint"
)

// selfSigned returns a certificate for plane.example that is valid for an hour from now, and a pool that trusts it.
func selfSigned(t *testing.T, name string) ([]*x509.Certificate, *x509.CertPool) {
	public, key, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, DNSNames: []string{"plane.example"},
		NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		t.Fatal(err)
	}

	c, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}

	pool := x509.NewCertPool()
	pool.AddCert(c)
	return []*x509.Certificate{c}, pool
}

func TestOnlyThePlanesOwnRootExcusesAClockThatIsBehind(t *testing.T) { // R27
	own, ownRoots := selfSigned(t, cahint.PlaneRootNamePrefix+"1")
	stranger, _ := selfSigned(t, cahint.PlaneRootNamePrefix+"1")
	public, publicRoots := selfSigned(t, "public")

	epoch := time.Unix(0, 0)
	if err := Verify(own, "plane.example", ownRoots, epoch); err != nil {
		t.Error("the plane is refused in 1970:", err)
	}

	for name, err := range map[string]error{
		"another host":         Verify(own, "other.example", ownRoots, epoch),
		"no host":              Verify(own, "", ownRoots, epoch),
		"another key":          Verify(stranger, "plane.example", ownRoots, epoch),
		"a pinned public root": Verify(public, "plane.example", publicRoots, epoch),
		"the system's roots":   Verify(own, "plane.example", nil, time.Now()),
		"an expired one":       Verify(own, "plane.example", ownRoots, time.Now().Add(2*time.Hour)),
	} {
		if err == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}

func TestKnownTimeToleratesClockThatIsAhead(t *testing.T) { // R27
	own, ownRoots := selfSigned(t, cahint.PlaneRootNamePrefix+"1")
	stranger, _ := selfSigned(t, cahint.PlaneRootNamePrefix+"1")
	public, publicRoots := selfSigned(t, "public")
	now := time.Now()
	ahead := now.AddDate(0, 1, 0)

	for _, c := range []struct {
		name       string
		chain      []*x509.Certificate
		roots      *x509.CertPool
		own, known time.Time
		accepted   bool
	}{
		{"valid at the known time", own, ownRoots, ahead, now, true},
		{"issued after the known time", own, ownRoots, ahead, now.AddDate(0, -1, 0), true},
		{"the known time is wrong", own, ownRoots, now, ahead, true},
		{"expired at the known time", own, ownRoots, ahead, now.Add(2 * time.Hour), false},
		{"no known time", own, ownRoots, ahead, time.Time{}, false},
		{"another key", stranger, ownRoots, ahead, now, false},
		{"a pinned public root", public, publicRoots, ahead, now, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if err := verify(c.chain, "plane.example", c.roots, c.own, c.known); (err == nil) != c.accepted {
				t.Errorf("got error %v, want accepted %t", err, c.accepted)
			}
		})
	}
}
