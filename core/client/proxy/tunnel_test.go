package proxy

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"

	"fleet.example/fleet/core/secret"
)

// scripted is a connection to a proxy whose replies are fixed.
type scripted struct {
	net.Conn
	replies io.Reader
	sent    strings.Builder
}

func (c *scripted) Read(p []byte) (int, error)  { return c.replies.Read(p) }
func (c *scripted) Write(p []byte) (int, error) { return c.sent.Write(p) }

func tunnelThrough(t *testing.T, scheme, replies string) (sent string, err error) {
	pipe, _ := net.Pipe()
	defer pipe.Close()
	conn := &scripted{Conn: pipe, replies: strings.NewReader(replies)}
	dial := func(context.Context, string, string) (net.Conn, error) { return conn, nil }
	_, err = Setting{URL: secret.FromString(scheme + "://dana:pw@hidden.invalid")}.TunnelDialer(dial, "")(t.Context(), "tcp", "depot.invalid:443")
	return conn.sent.String(), err
}

func TestTunnelThroughSOCKS(t *testing.T) {
	const loggedIn, boundAddress = "\x05\x02\x01\x00", "\x00\x01\x00\x00\x00\x00\x00\x00"
	for _, scheme := range []string{"socks5", "socks5h"} {
		sent, err := tunnelThrough(t, scheme, loggedIn+"\x05\x00"+boundAddress)
		if err != nil || !strings.Contains(sent, "\x04dana\x02pw") || !strings.HasSuffix(sent, "depot.invalid\x01\xbb") {
			t.Errorf("%s: sent %q, got %v", scheme, sent, err)
		}
		if _, err := tunnelThrough(t, scheme, loggedIn+"\x05\x02"+boundAddress); !IsForbidden(err) {
			t.Errorf("%s: got %v, want a refusal by the proxy's rules", scheme, err)
		}
	}
}

// FuzzTunnel checks that any bad reply counts as the proxy's failure, and that the error neither names nor quotes the proxy.
func FuzzTunnel(f *testing.F) {
	for _, reply := range []string{"", "hidden\r\n", "HTTP/1.1 200 OK\r\n\r\n", "HTTP/1.1 403 hidden\r\n\r\n", "\x05\xff"} {
		f.Add(reply)
	}
	f.Fuzz(func(t *testing.T, reply string) {
		for _, scheme := range []string{"http", "socks5"} {
			_, err := tunnelThrough(t, scheme, reply)
			if failure := AsProxyError(err); err != nil && (failure == nil || strings.Contains(failure.Error(), "hidden")) {
				t.Errorf("%s: got %v from %v", scheme, failure, err)
			}
		}
	})
}
