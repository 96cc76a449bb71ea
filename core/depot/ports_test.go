package depot

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/secret"
)

// twoPorts is a simulated host. Each port has one of the behaviors in dial.
type twoPorts struct {
	own, plane string
	pin        string
	depot      pipes

	dials, handshakes, requests atomic.Int32
}

func serveOnPipes(t *testing.T, config *tls.Config, handler http.HandlerFunc) pipes {
	open, cancel := context.WithCancel(context.Background())
	network := pipes{make(chan net.Conn), open.Done(), cancel}
	server := &httptest.Server{Listener: network, Config: &http.Server{Handler: handler, ErrorLog: log.New(io.Discard, "", 0)}}
	if config != nil {
		server.Listener = tls.NewListener(network, config)
	}
	server.Start()
	t.Cleanup(server.Close)
	return network
}

func newTwoPorts(t *testing.T, own, plane, commonName string) *twoPorts {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: commonName}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}

	leaf, _ := x509.ParseCertificate(der)
	h := &twoPorts{own: own, plane: plane, pin: PinOf(leaf)}
	config := &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		h.handshakes.Add(1)
		return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, nil
	}}

	h.depot = serveOnPipes(t, config, func(http.ResponseWriter, *http.Request) { h.requests.Add(1) })
	return h
}

// lateReply delays the server's first bytes by a second.
type lateReply struct {
	net.Conn
	arrives time.Time
}

func (c lateReply) Read(p []byte) (int, error) {
	time.Sleep(time.Until(c.arrives))
	return c.Conn.Read(p)
}

func (h *twoPorts) behavior(address string) string {
	return map[string]string{"[2001:db8::1]:8444": h.own, "[2001:db8::1]:443": h.plane}[address]
}

func (h *twoPorts) dial(ctx context.Context, _, address string) (net.Conn, error) {
	h.dials.Add(1)
	switch h.behavior(address) {
	case "works":
		return h.depot.dial(ctx, "", "")
	case "far":
		time.Sleep(time.Second)
		fallthrough
	case "slow handshake":
		conn, err := h.depot.dial(ctx, "", "")
		return lateReply{conn, time.Now().Add(time.Second)}, err
	case "stalls":
		conn, _ := net.Pipe()
		return conn, nil
	case "drops":
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(connectTimeout):
			return nil, os.ErrDeadlineExceeded
		}
	}

	return nil, syscall.ECONNREFUSED
}

// ask sends one request with a new client.
func (h *twoPorts) ask(t *testing.T, route Route, dial dialFunc) (time.Duration, error) {
	client := newClient("https://[2001:db8::1]:8444", h.pin, route, dial)
	defer client.Close()
	began := time.Now()
	_, _, err := client.DoPresigned(t.Context(), http.MethodPost, "/")
	return time.Since(began), err
}

func TestClientFindsAndRemembersWorkingPort(t *testing.T) {
	for _, c := range []struct {
		own, plane   string
		first, later time.Duration
		firstDials   int32
	}{
		{"works", "works", 0, 0, 1},
		{"refuses", "works", 0, 0, 2},
		{"refuses", "far", 2 * time.Second, 2 * time.Second, 2},
		{"drops", "works", portHeadStart, 0, 2},
		{"stalls", "works", portHeadStart + handshakeHeadStart, 0, 2},
		{"slow handshake", "works", time.Second, time.Second, 1},
		{"far", "far", 2 * time.Second, 2 * time.Second, 2},
		{"far", "refuses", 2 * time.Second, 2 * time.Second, 2},
	} {
		t.Run(c.own+", "+c.plane, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newTwoPorts(t, c.own, c.plane, CertificateName)
				route := Route{PortHistory: new(PortHistory)}
				check := func(wantTook time.Duration, wantDials int32) {
					t.Helper()
					took, err := h.ask(t, route, h.dial)
					got := [3]int32{h.dials.Swap(0), h.handshakes.Swap(0), h.requests.Swap(0)}
					if want := [3]int32{wantDials, 1, 1}; err != nil || took != wantTook || got != want {
						t.Errorf("got %v after %v, with dials, handshakes and requests %v; want %v after %v", err, took, got, want, wantTook)
					}
				}

				check(c.first, c.firstDials)
				check(c.later, 1)
				h.own, h.plane = "works", "refuses"
				if _, err := h.ask(t, route, h.dial); err != nil {
					t.Errorf("the client did not return to the depot's own port: %v", err)
				}
			})
		})
	}
}

func TestSavingTrafficSkipsPlanePortUntilItHasWorked(t *testing.T) { // R45
	synctest.Test(t, func(t *testing.T) {
		h := newTwoPorts(t, "refuses", "works", CertificateName)
		history := new(PortHistory)
		for i, step := range []struct{ saveTraffic, works bool }{{true, false}, {false, true}, {true, true}} {
			_, err := h.ask(t, Route{PortHistory: history, AvoidPlanePort: step.saveTraffic}, h.dial)
			if sentHello := h.handshakes.Swap(0) > 0; (err == nil) != step.works || sentHello != step.works {
				t.Errorf("step %d %+v: got %v, and sent a hello: %t", i, step, err, sentHello)
			}
		}
	})
}

func TestFailureNamesBothPorts(t *testing.T) {
	for name, c := range map[string]struct {
		own, plane, commonName string
		took                   time.Duration
	}{
		"depot is down":                   {"refuses", "refuses", CertificateName, 0},
		"depot is down on a host alone":   {"refuses", "drops", CertificateName, timeoutAfterRefusal},
		"firewall":                        {"drops", "drops", CertificateName, portHeadStart + connectTimeout},
		"firewall that accepts":           {"stalls", "stalls", CertificateName, defaultIdleTimeout},
		"website with a bucket's own key": {"refuses", "works", "s3.example", 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newTwoPorts(t, c.own, c.plane, c.commonName)
				took, err := h.ask(t, Route{}, h.dial)
				if !errors.Is(err, ErrUnreachable) || !strings.Contains(err.Error(), ":8444") || !strings.Contains(err.Error(), "port 443") {
					t.Errorf("got %v, want both ports", err)
				}
				if took != c.took || h.requests.Load() != 0 {
					t.Errorf("failed after %v and %d requests, want %v and none", took, h.requests.Load(), c.took)
				}
			})
		})
	}
}

func TestOnlyOwnPortReportsWrongPin(t *testing.T) {
	for own, want := range map[string]bool{"works": true, "refuses": false} {
		synctest.Test(t, func(t *testing.T) {
			h := newTwoPorts(t, own, "works", CertificateName)
			h.pin = "sha256:other"
			if _, err := h.ask(t, Route{}, h.dial); err == nil || errors.Is(err, ErrPinMismatch) != want {
				t.Errorf("own port %s: got %v, want ErrPinMismatch to be %t", own, err, want)
			}
		})
	}
}

// connect is the handler of an HTTP proxy in front of the host.
func (h *twoPorts) connect(w http.ResponseWriter, r *http.Request) {
	if h.behavior(r.Host) == "forbidden" {
		w.WriteHeader(http.StatusForbidden)
		return
	}

	server, err := h.dial(r.Context(), "", r.Host)
	if err != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	defer server.Close()

	client, _, _ := http.NewResponseController(w).Hijack()
	defer client.Close()

	io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
	go io.Copy(client, server)
	io.Copy(server, client)
}

func TestBothPortsGoThroughProxy(t *testing.T) {
	for _, c := range []struct {
		own, plane     string
		works, forbids bool
	}{
		{"forbidden", "works", true, false},
		{"drops", "works", true, false},
		{"forbidden", "refuses", false, false},
		{"forbidden", "forbidden", false, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newTwoPorts(t, c.own, c.plane, CertificateName)
			route := Route{Proxy: proxy.Setting{URL: secret.FromString("http://proxy.invalid")}}
			if _, err := h.ask(t, route, serveOnPipes(t, nil, h.connect).dial); (err == nil) != c.works || ProxyForbids(err) != c.forbids {
				t.Errorf("%+v: got %v", c, err)
			}
			route.AvoidPlanePort = true
			if _, err := h.ask(t, route, serveOnPipes(t, nil, h.connect).dial); err == nil || ProxyForbids(err) {
				t.Errorf("%+v: one port is no proof against the proxy, got %v", c, err)
			}
		})
	}
}

func TestHasSecondPort(t *testing.T) {
	for host, want := range map[string]bool{"a:8444": true, "192.0.2.1:9000": true, "a": false, "a:443": false, "localhost:8444": false, "[::1]:8444": false} {
		if got := (Location{URL: "https://" + host, Pin: "pin"}).AlsoTriesPlanePort(); got != want {
			t.Errorf("%s: got %t", host, got)
		}
	}
}
