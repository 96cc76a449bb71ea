//go:build integration

package cli_test

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/planed/ca"
)

func TestServeNotifiesSystemd(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "n")
	c, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	t.Setenv("NOTIFY_SOCKET", socket)
	t.Setenv("WATCHDOG_USEC", "300000")

	// Read all the time, as systemd does. The socket holds only ten messages, and then blocks the plane.
	var heard programs.Output
	go io.Copy(&heard, c) // ends when c is closed
	p := newPlane(t)
	seen := 0
	expect := func(want string) {
		t.Helper()
		p.until("systemd gets "+want, func() bool { return strings.Contains(heard.String()[seen:], want) })
		seen += strings.Index(heard.String()[seen:], want)
	}

	expect("READY=1")
	expect("WATCHDOG=1")
	if code := p.term(); code != 0 {
		t.Fatalf("term: got %v, want 0", code)
	}
	expect("STOPPING=1")
}

func TestPlaneClosesConnectionsAboveKeepLimit(t *testing.T) {
	t.Parallel()
	p := newPlane(t, "--keep-connections", "1")
	p.until("no connection is open", func() bool {
		out, _, _ := planed(t, "status", "--data", p.dir)
		return strings.Contains(out, " 0 open")
	})

	closed := 0
	for range 3 {
		c := p.machineHTTP()
		resp, err := c.Get(p.url + "/healthz")
		if err != nil {
			t.Fatal(err)
		}
		io.Copy(io.Discard, resp.Body) // if the body is not read, the client closes the connection
		resp.Body.Close()
		if resp.Close {
			closed++
		}
	}

	if closed != 2 {
		t.Errorf("%d of 3 connections were closed, want 2", closed)
	}
}

// presented connects and returns the pins of the certificate chain.
func (p *plane) presented() []string {
	p.t.Helper()
	c, err := tls.Dial("tcp", "127.0.0.1"+p.url[strings.LastIndex(p.url, ":"):], &tls.Config{InsecureSkipVerify: true})
	if err != nil {
		p.t.Fatal(err)
	}
	defer c.Close()

	if v := c.ConnectionState().Version; v != tls.VersionTLS13 {
		p.t.Errorf("TLS version %x", v)
	}

	var pins []string
	for _, cert := range c.ConnectionState().PeerCertificates {
		pins = append(pins, ca.Pin(cert))
	}

	return pins
}

func TestPlanePresentsPinnedRootAndRequiresTLS13(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	if chain := p.presented(); len(chain) != 3 || chain[2] != p.pin {
		t.Errorf("presented: got %v, want 3 entries and chain[2] = %v", chain, p.pin)
	}
	_, err := tls.Dial("tcp", "127.0.0.1"+p.url[strings.LastIndex(p.url, ":"):], &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12})
	if err == nil || !strings.Contains(err.Error(), "protocol version not supported") {
		t.Errorf("TLS 1.2: got %v, want a TLS alert about the version", err)
	}
}

func writeCert(t *testing.T, dir string) (pin string) {
	t.Helper()
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}

	cert, err := ca.NewRoot(key, time.Now())
	if err != nil {
		t.Fatal(err)
	}

	k, err := ca.EncodeKey(key)
	if err != nil {
		t.Fatal(err)
	}

	os.WriteFile(filepath.Join(dir, "cert"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}), 0o600)
	os.WriteFile(filepath.Join(dir, "key"), k, 0o600)
	return ca.Pin(cert)
}

func TestSIGHUPReloadsCertificate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first := writeCert(t, dir)
	p := initPlane(t, filepath.Join(t.TempDir(), "data"), "--tls-cert", filepath.Join(dir, "cert"), "--tls-key", filepath.Join(dir, "key"))
	p.start()
	if got := p.presented()[0]; got != first {
		t.Fatalf("got %v, want %v", got, first)
	}

	os.WriteFile(filepath.Join(dir, "cert"), []byte("torn"), 0o600)
	p.cmd.Process.Signal(syscall.SIGHUP)
	p.until("the bad certificate is refused", func() bool { return strings.Contains(p.log.String(), "cannot reload the certificate") })
	if got := p.presented()[0]; got != first {
		t.Fatalf("got %v, want %v", got, first)
	}

	second := writeCert(t, dir)
	p.cmd.Process.Signal(syscall.SIGHUP)
	p.until("the new certificate is presented", func() bool { return p.presented()[0] == second })
}

func TestOnlyMetricsListenerServesMetrics(t *testing.T) {
	t.Parallel()
	addr := "127.0.0.1:" + freePort(t)
	p := newPlane(t, "--metrics-listen", addr)

	resp, err := http.Get("http://" + addr + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	var b bytes.Buffer
	b.ReadFrom(resp.Body)
	if !strings.Contains(b.String(), "fleet_machines 0") {
		t.Errorf(`got %q, want text containing "fleet_machines 0"`, b.String())
	}

	if resp, err := p.machineHTTP().Get(p.url + "/metrics"); err != nil || resp.StatusCode != http.StatusNotFound {
		t.Errorf(`Get(p.url + "/metrics"): got resp %v, error %v; want status 404 and no error`, resp, err)
	}
}
