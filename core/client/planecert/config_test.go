package planecert

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestHandshakeVerifiesHostAndRoot(t *testing.T) { // R7
	server := httptest.NewTLSServer(http.NotFoundHandler())
	server.Close() // only its certificate is needed
	state := tls.ConnectionState{PeerCertificates: []*x509.Certificate{server.Certificate()}}
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())

	for name, config := range map[string]*tls.Config{
		"valid":      Config(server.URL, "", roots),
		"other host": Config("https://plane.example", "", roots),
		"other root": Config(server.URL, "", x509.NewCertPool()),
	} {
		if err := config.VerifyConnection(state); (err == nil) != (name == "valid") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
