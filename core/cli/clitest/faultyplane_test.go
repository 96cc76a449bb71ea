//go:build integration

package clitest

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/protocol/wire"
)

// queries are the POST routes that change nothing that a command reports.
var queries = []string{
	wire.PathChallenge, wire.PathLogin, wire.PathResolve, wire.PathEvents, wire.PathOrderSupport, wire.PathBatchLookup,
	wire.PathEnrollmentLook,
}

// faultyPlane is a proxy in front of a real plane. It injects one fault into a command's requests.
type faultyPlane struct {
	proxy *httputil.ReverseProxy
	gate  string // the gate token, which the proxy adds for the machines

	mu    sync.Mutex
	fault *planeFault // nil between commands
}

// planeFault is what happens to one command. It is guarded by faultyPlane.mu.
type planeFault struct {
	// at selects the request: 1 is the first one after the plane has confirmed a change.
	at int
	// refuses makes the plane refuse that request and all later ones. Otherwise the request is held back.
	refuses bool
	// reached is called when that request arrives.
	reached func()

	changed  bool
	requests int // since the change
}

// newFaultyPlane moves a plane to another port, and serves its URL. The plane gets a gate token and a next root, so
// that both can be rotated.
func newFaultyPlane(t *testing.T, p *plane) *faultyPlane {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	p.stop()
	listener, err := net.Listen("tcp", p.addr)
	check(err)
	p.addr, err = port.Reserve()
	check(err)

	gateFile := filepath.Join(t.TempDir(), "gate")
	check(exec.Command(bin("planed"), "gate", "new", gateFile).Run())
	gate, err := os.ReadFile(gateFile)
	check(err)
	check(exec.Command(bin("planed"), "ca", "new-root", "--data", p.dir).Run())
	p.flags = []string{"--gate-token-file", gateFile}
	check(p.start(t.Context(), steady))

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(p.roots))
	_, token, _ := strings.Cut(strings.TrimSpace(string(gate)), " ") // the file starts with the version
	f := &faultyPlane{gate: token, proxy: httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: p.addr})}
	f.proxy.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "localhost"}}
	f.proxy.ModifyResponse = f.noteChange
	f.proxy.ErrorLog = log.New(io.Discard, "", 0)

	cert, err := issueForLocalhost(p.dir)
	check(err)
	server := &http.Server{Handler: f, TLSConfig: &tls.Config{Certificates: []tls.Certificate{cert}}, ErrorLog: f.proxy.ErrorLog}
	var serving sync.WaitGroup
	serving.Go(func() { server.ServeTLS(listener, "", "") })
	t.Cleanup(func() {
		server.Close()
		serving.Wait()
	})

	return f
}

// issueForLocalhost signs a certificate with the CA in a plane's data directory.
func issueForLocalhost(dir string) (tls.Certificate, error) {
	ca, err := tls.LoadX509KeyPair(filepath.Join(dir, "intermediate.pem"), filepath.Join(dir, "intermediate.key"))
	if err != nil {
		return tls.Certificate{}, err
	}

	text, err := os.ReadFile(filepath.Join(dir, "intermediate.next.pem"))
	if err != nil {
		return tls.Certificate{}, err
	}
	underNextRoot, _ := pem.Decode(text)

	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}

	leaf := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"localhost"}, NotBefore: ca.Leaf.NotBefore, NotAfter: ca.Leaf.NotAfter}
	der, err := x509.CreateCertificate(rand.Reader, leaf, ca.Leaf, public, ca.PrivateKey)
	return tls.Certificate{Certificate: [][]byte{der, ca.Certificate[0], underNextRoot.Bytes}, PrivateKey: private}, err
}

// inject replaces the fault, and returns the state of the previous one.
func (f *faultyPlane) inject(fault *planeFault) (previous planeFault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fault != nil {
		previous = *f.fault
	}
	f.fault = fault
	return previous
}

func (f *faultyPlane) noteChange(response *http.Response) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	r := response.Request
	isChange := r.Method != http.MethodGet && !slices.Contains(queries, r.URL.Path)
	if f.fault != nil && isChange && response.StatusCode < http.StatusMultipleChoices {
		f.fault.changed = true
	}
	return nil
}

// count counts a request, and returns the fault's state.
func (f *faultyPlane) count() planeFault {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fault == nil || !f.fault.changed {
		return planeFault{}
	}
	f.fault.requests++
	return *f.fault
}

func (f *faultyPlane) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	fault := f.count()
	isSelected := fault.changed && fault.requests == fault.at
	if isSelected {
		fault.reached()
	}

	switch {
	case fault.refuses && fault.requests >= fault.at:
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusForbidden)
		io.WriteString(w, `{"error":{"code":"forbidden","message":"refused by the test"}}`)
		return
	case isSelected:
		select {
		case <-r.Context().Done():
			return
		case <-time.After(300 * time.Millisecond): // some requests outlast an interrupt on purpose
		}
	}

	// net/http closes the request's body when the response begins. If the proxy is still reading it, the response is cut off.
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))

	r.Header.Set(wire.HeaderGate, f.gate)
	f.proxy.ServeHTTP(w, r)
}
