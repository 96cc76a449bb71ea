package artifact

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"testing"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestBundlePinsRootThatPlaneUses(t *testing.T) {
	sample := httptest.NewTLSServer(nil)
	sample.Close()
	cert := sample.TLS.Certificates[0]
	cert.Certificate = append(cert.Certificate, cert.Certificate[0]) // a plane sends its root after its own certificate
	plane := httptest.NewUnstartedServer(nil)
	plane.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}

	plane.StartTLS()
	defer plane.Close()

	public, private, _ := ed25519.GenerateKey(rand.Reader)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	if err != nil {
		t.Fatal(err)
	}

	text := func(der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	used, other := text(plane.Certificate().Raw), text(der)

	pin := fmt.Sprintf("sha256:%x", sha256.Sum256(plane.Certificate().RawSubjectPublicKeyInfo))
	for roots, want := range map[string]string{used: pin, used + other: pin, other + used: pin, planeclient.SystemRoots: ""} {
		if got, err := localstate.ActiveRootPin(t.Context(), plane.URL, roots); got != want || err != nil {
			t.Errorf("got the pin %q (%v), want %q", got, err, want)
		}
	}

	if got, err := localstate.ActiveRootPin(t.Context(), plane.URL, other+other); err == nil {
		t.Errorf("the plane uses none of the roots, but the pin is %q", got)
	}
}
