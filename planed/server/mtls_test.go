package server

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/ca"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// livePlane is a running plane with both of its TLS listeners.
type livePlane struct {
	*Server
	t *testing.T
}

func runPlane(t *testing.T, o *Options) livePlane {
	var err error
	o.Listener, err = net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	o.MTLSListener, err = net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	o.MTLSListen = o.MTLSListener.Addr().String()
	o.MTLSURL = "https://" + o.MTLSListen
	return livePlane{startServer(t, o), t}
}

// send makes a request on a new connection. The status is 0 if the handshake fails.
func (p livePlane) send(l net.Listener, config *tls.Config, method, path string) (status int, resumed bool) {
	config.RootCAs = x509.NewCertPool()
	config.RootCAs.AddCert(p.authority.Current().Root)
	config.ServerName = "localhost"
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	r, err := http.NewRequest(method, "https://"+l.Addr().String()+path, nil)
	must(p.t, err)

	resp, err := client.Do(r)
	if err != nil {
		return 0, false
	}

	resp.Body.Close()
	return resp.StatusCode, resp.TLS.DidResume
}

// clientOf returns a client that presents its certificate whichever roots the server asks for.
func clientOf(t *testing.T, issuer *authority, id string, lifetime time.Duration) *tls.Config {
	key, err := ca.NewKey()
	must(t, err)
	_, leaf, err := issuer.IssueMachineCert(ca.CertRequest{PublicKey: &key.PublicKey}, id, time.Now(), time.Now().Add(lifetime))
	must(t, err)
	cert := &tls.Certificate{Certificate: [][]byte{leaf.Raw, issuer.Current().Intermediate.Raw}, PrivateKey: key}
	return &tls.Config{GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }}
}

func TestMTLSListenerAcceptsOnlyOwnMachines(t *testing.T) { // R27
	p, other := runPlane(t, newPlane(t)), newPlane(t)
	foreign, err := openAuthority(other.Dir, other.Plane)
	must(t, err)
	id := wire.NewMachineID()
	valid := clientOf(t, p.authority, id, time.Hour)
	oldTLS := valid.Clone()
	oldTLS.MaxVersion = tls.VersionTLS12
	valid.ClientSessionCache = tls.NewLRUClientSessionCache(1)

	for name, config := range map[string]*tls.Config{
		"valid":          valid,
		"TLS 1.2":        oldTLS,
		"no certificate": {},
		"other root":     clientOf(t, foreign, id, time.Hour),
		"not a machine":  clientOf(t, p.authority, "dana", time.Hour),
		"expired":        clientOf(t, p.authority, id, -time.Minute),
	} {
		if status, _ := p.send(p.opts.MTLSListener, config, "GET", wire.PathHealthz); (status != 0) != (name == "valid") {
			t.Errorf("%s: got status %d", name, status)
		}
	}

	for _, path := range []string{wire.PathChallenge, wire.PathEnroll, wire.PathMachines, wire.PathSignInPage} {
		if status, resumed := p.send(p.opts.MTLSListener, valid, "POST", path); status != http.StatusNotFound || resumed {
			t.Errorf("%s: got status %d, resumed %t; want 404 after a full handshake", path, status, resumed)
		}
	}

	must(t, p.authority.RetireRoots([]*x509.Certificate{p.authority.Current().Root}))
	if status, _ := p.send(p.opts.MTLSListener, valid, "GET", wire.PathHealthz); status != 0 {
		t.Errorf("retired root: got status %d", status)
	}
}

func TestPublicListenerRequiresTLS13(t *testing.T) {
	p := runPlane(t, newPlane(t))
	for version, want := range map[uint16]int{tls.VersionTLS13: http.StatusOK, tls.VersionTLS12: 0} {
		if got, _ := p.send(p.opts.Listener, &tls.Config{MaxVersion: version}, "GET", wire.PathVersion); got != want {
			t.Errorf("%s: got status %d, want %d", tls.VersionName(version), got, want)
		}
	}
}
