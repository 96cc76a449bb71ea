//go:build integration

package e2e

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

func TestLoopbackPortNeedsToken(t *testing.T) { // R24, R31
	t.Parallel()
	m, p, _ := installed(t)
	os.WriteFile(m.data+"/listen", []byte("127.0.0.1:0\n"), 0o600)
	m.start()
	p.Await(t, "a check", isCheckIn)
	var port string
	m.waitForStatus("the loopback port", func(s wire.AgentStatus) bool { port = s.ListenAddr; return port != "" })
	checkTokenRequired(t, port, strings.TrimSpace(m.must("", "token")))
}

// checkTokenRequired checks that a loopback port serves only requests with the token, and
// gives the same response to all others.
func checkTokenRequired(t *testing.T, port, tok string) {
	tier.NeedLinux(t)
	t.Helper()
	raw := func(request string) string {
		c, err := net.Dial("tcp", port)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		c.SetDeadline(time.Now().Add(time.Minute))
		if _, err := io.WriteString(c, request); err != nil {
			t.Fatal(err)
		}

		b, err := io.ReadAll(c)
		if err != nil && len(b) == 0 {
			t.Fatalf("%q: reading the response: got %v, want data or a clean end", request, err)
		}

		return string(b)
	}

	good := "Authorization: Bearer " + tok + "\r\n"
	host := "Host: " + port + "\r\n"
	want := raw("GET /v1/status HTTP/1.1\r\n" + host + "\r\n")
	if !strings.HasPrefix(want, "HTTP/1.1 401 ") || !strings.HasSuffix(want, `{"error":{"code":"unauthorized"}}`+"\n") ||
		strings.Contains(want, "Server") || strings.Contains(want, "Date") {
		t.Fatalf("%q", want)
	}

	for name, request := range map[string]string{
		"another path":       "GET /nothing HTTP/1.1\r\n" + host + "\r\n",
		"another method":     "DELETE /v1/tokens HTTP/1.1\r\n" + host + "\r\n",
		"all resources":      "OPTIONS * HTTP/1.1\r\n" + host + "\r\n",
		"a preflight":        "OPTIONS /v1/sessions HTTP/1.1\r\n" + host + "Origin: https://evil.example\r\nAccess-Control-Request-Method: POST\r\n\r\n",
		"a wrong token":      "GET /v1/status HTTP/1.1\r\n" + host + "Authorization: Bearer fa_wrong\r\n\r\n",
		"an empty token":     "GET /v1/status HTTP/1.1\r\n" + host + "Authorization: Bearer \r\n\r\n",
		"a token prefix":     "GET /v1/status HTTP/1.1\r\n" + host + "Authorization: Bearer " + tok[:len(tok)-1] + "\r\n\r\n",
		"another scheme":     "GET /v1/status HTTP/1.1\r\n" + host + "Authorization: Basic " + tok + "\r\n\r\n",
		"garbage":            "\x16\x03\x01\x02\x00\x01\r\n\r\n",
		"no host":            "GET /v1/status HTTP/1.1\r\n\r\n",
		"HTTP/2":             "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
		"an expectation":     "GET /v1/status HTTP/1.1\r\n" + host + "Expect: wonders\r\n\r\n",
		"an encoding":        "POST /v1/sessions HTTP/1.1\r\n" + host + "Transfer-Encoding: wonders\r\n\r\n",
		"a long header":      "GET /v1/status HTTP/1.1\r\n" + host + "X: " + strings.Repeat("x", 64<<10) + "\r\n\r\n",
		"a browser's page":   "GET /v1/status HTTP/1.1\r\n" + host + good + "Origin: https://evil.example\r\n\r\n",
		"a local page":       "GET /v1/status HTTP/1.1\r\n" + host + good + "Origin: http://" + port + "\r\n\r\n",
		"a cross-site image": "GET /v1/status HTTP/1.1\r\n" + host + good + "Sec-Fetch-Site: cross-site\r\n\r\n",
		"DNS rebinding":      "GET /v1/status HTTP/1.1\r\nHost: evil.example\r\n" + good + "\r\n",
		"a similar name":     "GET /v1/status HTTP/1.1\r\nHost: 127.0.0.1.evil.example\r\n" + good + "\r\n",
		"a mapped address":   "GET /v1/status HTTP/1.1\r\nHost: [::ffff:127.0.0.1]\r\n" + good + "\r\n",
	} {
		if got := raw(request); got != want {
			t.Errorf("%s: raw(request): got %q, want %q", name, got, want)
		}
	}

	for _, name := range []string{port, "localhost:1", "127.0.0.1"} {
		if got := raw("GET /v1/status HTTP/1.1\r\nHost: " + name + "\r\nConnection: close\r\n" + good + "\r\n"); !strings.HasPrefix(got, "HTTP/1.1 200 ") {
			t.Errorf("with the token and host %s: %q", name, got)
		}
	}

	// A socket on a wildcard address would also be reachable from other hosts.
	addr := netip.MustParseAddrPort(port)
	if !addr.Addr().IsLoopback() {
		t.Errorf("%s is not a loopback address", port)
	}

	for name, wildcard := range map[string]string{"tcp": strings.Repeat("0", 8), "tcp6": strings.Repeat("0", 32)} {
		b, _ := os.ReadFile("/proc/net/" + name)
		for line := range strings.Lines(string(b)) {
			if f := strings.Fields(line); len(f) > 3 && f[1] == fmt.Sprintf("%s:%04X", wildcard, addr.Port()) && f[3] == "0A" {
				t.Errorf("the port is open on all interfaces: %s", line)
			}
		}
	}
}

func TestAgentRefusesOtherListenAddresses(t *testing.T) {
	t.Parallel()
	m, p, _ := installed(t)
	for _, addr := range []string{"0.0.0.0:0", "[::]:0", ":0", "localhost:0", "[::ffff:127.0.0.1]:0",
		"192.0.2.1:0", "127.0.0.1", "127.1:0", "[::1%lo]:0", "2130706433:0", "*:0"} {
		if _, words, exit := m.agentd("", "run", "--listen", addr); exit != 2 || !strings.Contains(words, "loopback") {
			t.Errorf("agentd run --listen %s: exit %d: %s", addr, exit, words)
		}
	}

	// A bad address in the configuration file does not stop the agent, and is not used.
	os.WriteFile(m.data+"/listen", []byte("0.0.0.0:0\n"), 0o600)
	m.start()
	p.Await(t, "a check", isCheckIn)

	m.waitForStatus("the finding", func(s wire.AgentStatus) bool {
		for _, b := range s.Blockers {
			if b.Code == "listener_unusable" && strings.Contains(b.Detail, "0.0.0.0") {
				return s.ListenAddr == ""
			}
		}
		return false
	})
}
