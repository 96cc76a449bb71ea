// Package fakeproxy is a small HTTP proxy for tests. It requires a password, and opens tunnels only to
// one host. It must not know what the tunnels carry.
package fakeproxy

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync"
	"testing"
	"time"
)

// Password is the initial password of the user dana.
const Password = "proxy-s3cret"

// Proxy is a running proxy. It is safe for concurrent use.
type Proxy struct {
	Address string // the URL without user and password
	URL     string // the URL with both
	RootPEM string // the certificate of an https:// proxy

	ip       string
	mu       sync.Mutex
	seen     strings.Builder
	password string
}

// Start runs a proxy at an IP address until the test ends. scheme is http or https. Every tunnel
// leads to the requested port at the same IP address, whatever host the client names.
func Start(t testing.TB, scheme, ip string) *Proxy {
	t.Helper()
	l, err := net.Listen("tcp", net.JoinHostPort(ip, "0"))
	if err != nil {
		t.Fatal(err)
	}

	p := &Proxy{ip: ip, password: Password, Address: scheme + "://" + l.Addr().String(), URL: scheme + "://dana:" + Password + "@" + l.Addr().String()}
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(p.tunnel), ErrorLog: log.New(io.Discard, "", 0)}}
	t.Cleanup(s.Close)

	if scheme == "http" {
		s.Start()
		return p
	}

	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}

	cert := &x509.Certificate{IPAddresses: []net.IP{net.ParseIP(ip)}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, public, key)
	if err != nil {
		t.Fatal(err)
	}

	p.RootPEM = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	// Offer only TLS 1.2, as many proxies do. Clients must accept that version from a proxy, although they refuse it
	// from the plane.
	s.TLS = &tls.Config{MaxVersion: tls.VersionTLS12, Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
	s.StartTLS()
	return p
}

// ChangePassword returns the URL with the new password. As with Squid, open tunnels stay open.
func (p *Proxy) ChangePassword(password string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.password = password
	return strings.Replace(p.URL, Password, password, 1)
}

// Seen returns the text of all requests so far.
func (p *Proxy) Seen() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.seen.String()
}

func (p *Proxy) tunnel(w http.ResponseWriter, r *http.Request) {
	text, _ := httputil.DumpRequest(r, false)
	p.mu.Lock()
	p.seen.Write(text)
	password := p.password
	p.mu.Unlock()

	if r.Header.Get("Proxy-Authorization") != "Basic "+base64.StdEncoding.EncodeToString([]byte("dana:"+password)) {
		w.WriteHeader(http.StatusProxyAuthRequired)
		return
	}

	far, err := net.DialTimeout("tcp", net.JoinHostPort(p.ip, r.URL.Port()), 10*time.Second)
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	defer far.Close()

	near, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}

	io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
	var copies sync.WaitGroup
	copies.Go(func() { io.Copy(far, near); far.Close() })
	copies.Go(func() { io.Copy(near, far); near.Close() })
	copies.Wait()
}
