package proxy

import (
	"bufio"
	"context"
	"encoding/base64"
	"io"
	"net"
	"net/http"
	"net/url"

	socks "golang.org/x/net/proxy"
)

// maxConnectResponseBytes limits a proxy's response to CONNECT, in bytes.
const maxConnectResponseBytes = 16 << 10

// TunnelDialer is ConfigureTransport for a client that performs its own TLS handshakes. The returned function takes the
// same route as a transport would, and fails with the same errors. Its context must have a deadline.
func (s Setting) TunnelDialer(dial dialFunc, planeRoots string) dialFunc {
	t := s.ConfigureTransport(&http.Transport{DialContext: dial}, planeRoots)
	if t.Proxy == nil {
		return t.DialContext
	}

	return func(ctx context.Context, network, address string) (net.Conn, error) {
		via, _ := t.Proxy(&http.Request{URL: &url.URL{Scheme: "https", Host: address}}) // it never fails
		if via == nil {
			return t.DialContext(ctx, network, address)
		}

		conn, err := t.DialContext(ctx, network, via.Host)
		if err != nil {
			return nil, &net.OpError{Op: "proxyconnect", Net: network, Err: err}
		}

		request := requestSOCKS
		if via.Scheme == "http" { // ConfigureTransport presents an https:// proxy this way too
			request = requestCONNECT
		}

		stop := context.AfterFunc(ctx, func() { conn.Close() })
		err = request(conn, via, address)
		if !stop() {
			err = ctx.Err()
		}
		if err != nil {
			conn.Close()
			return nil, err
		}

		return conn, nil
	}
}

// requestCONNECT asks an HTTP proxy for a tunnel (RFC 9110, section 9.3.6).
func requestCONNECT(conn net.Conn, via *url.URL, address string) error {
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: http.Header{}}
	if via.User != nil {
		password, _ := via.User.Password()
		request.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(via.User.Username()+":"+password)))
	}

	if err := request.Write(conn); err != nil {
		return &net.OpError{Op: "proxyconnect", Err: err}
	}

	// The buffer cannot swallow tunneled bytes, because a TLS server waits for the client.
	response, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxConnectResponseBytes)), request)
	if err != nil {
		return &net.OpError{Op: "proxyconnect", Err: err}
	}
	if response.StatusCode != http.StatusOK {
		return tunnelRefusal(response.StatusCode)
	}

	return nil
}

// requestSOCKS asks a SOCKS proxy for a tunnel (RFC 1928).
func requestSOCKS(conn net.Conn, via *url.URL, address string) error {
	client, err := socks.FromURL(via, openConnDialer{conn})
	if err == nil {
		_, err = client.Dial("tcp", address)
	}
	return err
}

// openConnDialer is a dialer whose connection is already open.
type openConnDialer struct{ conn net.Conn }

func (c openConnDialer) Dial(_, _ string) (net.Conn, error) { return c.conn, nil }
