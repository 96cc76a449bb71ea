package proxy

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"
)

const handshakeTimeout = 10 * time.Second

// ConfigureTransport configures t with this proxy setting, and returns t. t must have a DialContext. An https:// proxy is
// verified against the system's roots and planeRoots (PEM). If a request fails, call AsProxyError to find out
// whether the proxy was the cause.
func (s Setting) ConfigureTransport(t *http.Transport, planeRoots string) *http.Transport {
	if s.URL.Empty() {
		return t
	}

	via, err := ParseURL(s.URL)
	if err != nil {
		t.DialContext = noteIgnoredProxy(t.DialContext, err)
		return t
	}

	t.Proxy = func(r *http.Request) (*url.URL, error) {
		if !s.IsUsedFor(r.URL.String()) {
			return nil, nil
		}
		return via, nil
	}

	t.OnProxyConnectResponse = func(_ context.Context, _ *url.URL, _ *http.Request, r *http.Response) error {
		if r.StatusCode != http.StatusOK {
			return tunnelRefusal(r.StatusCode)
		}
		return nil
	}

	if via.Scheme != "https" {
		t.DialContext = withFirstByteTimeout(t.DialContext, via.Host)
		return t
	}

	// net/http would use the plane's TLS configuration for the proxy, including the client
	// certificate. To prevent that, give net/http a plain HTTP proxy with a placeholder name. The dialer
	// recognizes the name and adds TLS itself.
	const placeholderHost = "tls-proxy.invalid:443"
	dial, address, name := t.DialContext, via.Host, via.Hostname()
	via.Scheme, via.Host = "http", placeholderHost

	t.DialContext = withFirstByteTimeout(func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr != placeholderHost {
			return dial(ctx, network, addr)
		}
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return tlsHandshake(ctx, conn, name, planeRoots)
	}, placeholderHost)

	return t
}

// noteIgnoredProxy wraps dial() for a direct connection that is made because the proxy's URL is invalid. It adds that
// reason to dial errors.
func noteIgnoredProxy(dial dialFunc, why error) dialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			err = fmt.Errorf("%w (HTTPS_PROXY is ignored: %w)", err, why)
		}
		return conn, err
	}
}

// tlsHandshake starts TLS with a proxy. It closes conn after an error.
func tlsHandshake(ctx context.Context, conn net.Conn, name, planeRoots string) (net.Conn, error) {
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}

	roots.AppendCertsFromPEM([]byte(planeRoots))
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()

	secure := tls.Client(conn, &tls.Config{MinVersion: tls.VersionTLS12, ServerName: name, RootCAs: roots})
	if err := secure.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}

	return secure, nil
}

// tunnelRefusal is the error for a rejected CONNECT request. Its value is the proxy's HTTP status code.
type tunnelRefusal int

// wantsCredentials includes status 401, which tinyproxy sends for a wrong password.
func (r tunnelRefusal) wantsCredentials() bool {
	return r == http.StatusProxyAuthRequired || r == http.StatusUnauthorized
}

func (r tunnelRefusal) Error() string {
	if r.wantsCredentials() {
		return fmt.Sprintf("the proxy requires a valid user and password (status %d)", int(r))
	}
	return fmt.Sprintf("the proxy did not connect to the server (status %d)", int(r))
}

// IsForbidden reports whether err says that the proxy works, and that its rules do not allow the connection.
func IsForbidden(err error) bool {
	if r, ok := errors.AsType[tunnelRefusal](err); ok {
		return r < http.StatusInternalServerError
	}
	op, ok := errors.AsType[*net.OpError](err) // net/http has no type for the replies of RFC 1928
	return ok && strings.HasPrefix(op.Op, "socks") && strings.Contains(op.Err.Error(), "not allowed by ruleset")
}

// RejectsCredentials reports whether err says that the proxy wants a different user or password.
func RejectsCredentials(err error) bool {
	if r, ok := errors.AsType[tunnelRefusal](err); ok {
		return r.wantsCredentials()
	}
	if failure, ok := errors.AsType[connectError](err); ok {
		return failure.rejectsCredentials
	}

	op, ok := errors.AsType[*net.OpError](err)
	return ok && strings.HasPrefix(op.Op, "socks") && strings.Contains(op.Err.Error(), "authentication")
}

// AsProxyError returns a descriptive error if the proxy caused err, and nil otherwise. The result does not wrap
// err, so that callers cannot mistake a bad proxy certificate for a bad plane certificate.
func AsProxyError(err error) error {
	if r, ok := errors.AsType[tunnelRefusal](err); ok {
		return r
	}
	if errors.Is(err, errFirstByteTimeout) {
		return errFirstByteTimeout
	}

	op, ok := errors.AsType[*net.OpError](err)
	if !ok || (op.Op != "proxyconnect" && !strings.HasPrefix(op.Op, "socks")) {
		return nil
	}

	var errno syscall.Errno
	why := "the handshake failed; check the scheme, the user and the password in the proxy's URL"
	switch {
	case errors.As(err, new(*net.DNSError)):
		why = "cannot resolve its host name"
	case errors.As(err, new(x509.HostnameError)):
		why = "its certificate is for another name"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		why = "its certificate has expired, or is not from a root that this system trusts"
	case errors.As(err, &errno):
		why = errno.Error()
	case op.Timeout():
		why = "timed out waiting for a response"
	}

	return connectError{why, RejectsCredentials(err)}
}

// connectError is a failure to connect or log in to the proxy.
type connectError struct {
	why                string
	rejectsCredentials bool
}

func (e connectError) Error() string { return "cannot connect to the proxy: " + e.why }

// IsDownOrRejectsLogin reports whether a result of AsProxyError says that the proxy is unreachable or rejects its
// credentials. It is false if an HTTP proxy works, but does not connect to the server.
func IsDownOrRejectsLogin(err error) bool {
	return RejectsCredentials(err) || errors.Is(err, errFirstByteTimeout) || errors.As(err, new(connectError))
}
