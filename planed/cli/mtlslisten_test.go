//go:build integration

package cli_test

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestServeNeedsMTLSListenIfMachinesUseIt(t *testing.T) { // R27
	t.Parallel()
	p, mtls := newMTLSPlane(t)
	c := p.owner()
	m := p.mtlsBox(c, mtls, "box")
	if code := p.term(); code != 0 {
		t.Fatalf("term: got %v, want 0", code)
	}

	_, errOut, exit := planed(t, "serve", "--data", p.dir, "--listen", "127.0.0.1:0")
	if exit != 9 || !strings.Contains(errOut, "--mtls-listen") {
		t.Errorf(`planed serve: got exit %d, stderr %s; want exit 9 and stderr containing "--mtls-listen"`, exit, errOut)
	}

	p.start()
	if _, err := c.Delete(t.Context(), m.id); err != nil {
		t.Fatal(err)
	}
}

func TestMutualTLSNeedsListener(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	c := p.owner()
	b := p.newBox()
	b.admit(c, "box")
	b.mustCheckIn(dialIfRunning)
	if _, err := c.RequestCredentialRotation(t.Context(), b.id, 0, wire.KindMTLS); err == nil || !strings.Contains(err.Error(), "mutual TLS") {
		t.Errorf(`RequestCredentialRotation(b.id, 0, wire.KindMTLS): got %v, want an error containing "mutual TLS"`, err)
	}

	status, out, err := b.post(wire.PathCertificate, b.secret, fmt.Sprintf(`{"csr":%q}`, csr(t, &x509.CertificateRequest{}, ecKey(t))))
	if err != nil || status != http.StatusConflict {
		t.Errorf("request to PathCertificate: got status %d, stdout %s, error %v; want status 409 and no error", status, out, err)
	}
}
