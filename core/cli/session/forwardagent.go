package session

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/socket/loopback"
	"fleet.example/fleet/core/text/textfile"
)

// This file serves the agent's API on a local port, for programs that cannot use a UNIX socket. The program
// that starts fleet forward creates a token and writes it to fleet's standard input. A request with that token
// can do everything that the person can do on the machine. Every other request is refused before anything is
// sent to the machine. fleet stores only a digest of the caller's token, and never reveals the agent's own
// token.

// agentTarget is the special TARGET argument that makes fleet forward connect to the machine's agent.
const agentTarget = "agent"

const (
	minCallerToken = 32
	maxCallerToken = 256
)

// readCallerTokenDigest reads the token that protects the port from standard input, and returns its digest.
func readCallerTokenDigest(c *command.Call) (secret.Digest, error) {
	line, err := bufio.NewReader(io.LimitReader(textfile.NewReader(c.InterruptibleStdin()), maxCallerToken+2)).ReadBytes('\n')
	defer clear(line)
	if err != nil && !errors.Is(err, io.EOF) {
		return secret.Digest{}, fault.Usagef("cannot read the token: %w", err)
	}

	t := bytes.TrimRight(line, "\r\n")
	bad := bytes.ContainsFunc(t, func(r rune) bool { return r <= ' ' || r > '~' })
	if len(t) < minCallerToken || len(t) > maxCallerToken || bad {
		return secret.Digest{}, fault.Usagef("standard input must contain a token of %d to %d characters", minCallerToken, maxCallerToken).
			WithHint("create a token with openssl rand -hex 32; programs that use the port must send it with each request")
	}

	return secret.FromString(string(t)).Digest(), nil
}

// agentAPIProxy serves the agent's API on a loopback port.
type agentAPIProxy struct {
	target            reach.Target
	callerTokenDigest secret.Digest // digest of the token that every request must carry
	connSlots         chan struct{} // semaphore that limits the number of open connections
}

func newAgentAPIProxy(target reach.Target, caller secret.Digest) *agentAPIProxy {
	return &agentAPIProxy{target: target, callerTokenDigest: caller, connSlots: make(chan struct{}, maxForwarded)}
}

// serve proxies requests to the agent until the listener is closed or the context ends.
func (a *agentAPIProxy) serve(ctx context.Context, l net.Listener) {
	transport := &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 8, IdleConnTimeout: loopback.IdleTimeout, ResponseHeaderTimeout: 0,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return a.target.Dial(ctx) }}
	defer transport.CloseIdleConnections()

	proxy := &httputil.ReverseProxy{Transport: tokenTransport{transport, a.target}, FlushInterval: -1, ErrorLog: log.New(io.Discard, "", 0),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme = "http"
			r.Out.URL.Host = "agent"
			r.Out.Host = ""
			r.Out.Header.Del("Authorization")
			r.Out.Trailer = r.In.Trailer // net/http fills this map after it has read the body

			// net/http closes the body when the response begins. A read past its end would then fail, and cut off the response.
			if r.In.ContentLength > 0 {
				r.Out.Body = io.NopCloser(io.LimitReader(r.Out.Body, r.In.ContentLength))
			}
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusBadGateway)
			io.WriteString(w, `{"error":{"code":"unreachable"}}`+"\n")
		}}

	srv := &http.Server{ErrorLog: log.New(io.Discard, "", 0), BaseContext: func(net.Listener) context.Context { return ctx },
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			t, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
			if secret.Match(secret.FromString(t).Digest(), a.callerTokenDigest) < 0 || !ok || !loopback.AdmitIfLocalNonBrowser(r) {
				// The client gets this response only if an earlier request on the same connection had a valid token.
				// Otherwise loopback.Conn replaces the response with loopback.RefusalResponse.
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			proxy.ServeHTTP(w, r)
		})}

	loopback.ConfigureServer(srv)
	stop := context.AfterFunc(ctx, func() { srv.Close() })
	defer stop()

	srv.Serve(&limitedListener{Listener: l, slots: a.connSlots})
	srv.Close()
}

// limitedListener is a listener that limits the number of connections. When there are too many, it
// closes the oldest one that has not sent a valid token.
type limitedListener struct {
	net.Listener
	slots           chan struct{}
	unauthenticated loopback.UnauthenticatedConns
}

func (l *limitedListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		tcp, ok := c.(*net.TCPConn)
		if !ok || !l.acquireSlot() {
			c.Close()
			continue
		}
		return l.unauthenticated.Track(&slotConn{TCPConn: tcp, releaseSlot: func() { <-l.slots }}), nil
	}
}

// acquireSlot reserves a slot for a new connection. If no slot is free, it closes the oldest connection
// that has not sent a valid token.
func (l *limitedListener) acquireSlot() bool {
	for {
		select {
		case l.slots <- struct{}{}:
			return true
		default:
			if !l.unauthenticated.CloseOldest() {
				return false
			}
		}
	}
}

// slotConn is a connection that holds a slot in the agentAPIProxy.connSlots semaphore. The first Close releases it.
type slotConn struct {
	*net.TCPConn
	releaseSlot func()
}

func (s *slotConn) Close() error {
	err := s.TCPConn.Close()
	if !errors.Is(err, net.ErrClosed) {
		s.releaseSlot()
	}
	return err
}

// tokenTransport is an http.RoundTripper that adds the agent's token to each request, and renews the token if the
// agent rejects it. A request with a body cannot be retried, so the token is first tested with an empty GET
// request.
type tokenTransport struct {
	http.RoundTripper
	target reach.Target
}

func (t tokenTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	hasBody := r.Body != nil && r.Body != http.NoBody
	if hasBody {
		ask, err := http.NewRequestWithContext(r.Context(), http.MethodGet, "http://agent"+wire.PathIdentity, http.NoBody)
		if err != nil {
			return nil, err
		}
		resp, err := t.RoundTrip(ask)
		if err != nil {
			return nil, err
		}
		discardResponse(resp)
	}

	for renew := false; ; renew = true {
		ctx, cancel := context.WithTimeout(r.Context(), dialTimeout)
		tok, err := t.target.Token(ctx, renew)
		cancel()
		if err != nil {
			return nil, err
		}

		out := r.Clone(r.Context())
		out.Trailer = r.Trailer
		out.Header.Set("Authorization", "Bearer "+tok.Reveal())

		resp, err := t.RoundTripper.RoundTrip(out)
		mayRetry := !renew && !hasBody
		if err != nil || resp.StatusCode != http.StatusUnauthorized || !mayRetry {
			return resp, err
		}
		discardResponse(resp)
	}
}

func discardResponse(resp *http.Response) {
	io.Copy(io.Discard, io.LimitReader(resp.Body, 64<<10))
	resp.Body.Close()
}
