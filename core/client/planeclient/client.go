// Package planeclient calls the plane's API on behalf of a user or an automation token. It has one method for
// each endpoint that such callers may use. It can also wait until a user approves a machine (EnrollAndAwaitApproval).
// Machines use a separate client, which is part of agentd.
//
// The client follows no redirects. Planes never send them, and a captive portal must not receive the session
// token. If a response does not come from a plane, the error says so.
//
// A compromised plane must not be able to exhaust the workstation's memory or keep a command busy forever:
//
//   - Every wait has a deadline.
//   - Every response has a size limit. Compressed responses are refused, because a short one can expand to any
//     amount of data.
//   - Long lists are read row by row (see fetchRows). Each row has a size limit. If the client returns
//     the whole list at once, the list has a size limit too.
//   - Every page of a list must make progress. For example, audit sequence numbers must increase.
//
// The package stores nothing, leaves signatures to its caller (SetAccessChangeSigner), and does not import SSH.
package planeclient

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/client/dialer"
	"fleet.example/fleet/core/client/planecert"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/client/receipt"
	"fleet.example/fleet/core/client/retryafter"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/cahint"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/macprivacy"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/printable"
)

// SystemRoots selects the trust store of the operating system.
const SystemRoots = wire.SystemRoots

const (
	connectTimeout = 10 * time.Second
	headerTimeout  = 30 * time.Second
	requestTimeout = time.Minute
	listTimeout    = 10 * time.Minute

	maxResponseBytes  = 4 << 20  // size limit for a successful response, in bytes
	maxErrorBodyBytes = 64 << 10 // size limit for an error response, in bytes
)

// Options configures a Client.
type Options struct {
	URL      string      // in any form that wire.NormalizePlaneURL accepts
	RootsPEM string      // PEM certificates; SystemRoots or "" selects the operating system's trust store
	Token    secret.Text // the token of a login session, or an automation token; can be empty
	// IsAutomationToken means that Token comes from a token file. Logging in again does not renew such a token.
	IsAutomationToken bool
	// Interactive means that a user at a terminal runs the command. See wire.HeaderInteractive.
	Interactive bool
	// OnTokenExpiring, if set, is called for each answer which says that the automation token expires soon.
	OnTokenExpiring func(wire.Token)
	// OnTrustsReplacedRoot, if set, is called for each response which says that the automation token's job trusts a replaced root.
	OnTrustsReplacedRoot func()
	GateToken            secret.Text // the gate token, sent when enrolling a machine; can be empty
	// PoolContext optionally carries a shared connection pool (see TransportPool.NewContext). It is not used for
	// cancellation.
	PoolContext context.Context
	// Proxy, if set, overrides HTTPS_PROXY and NO_PROXY. Do not use it with shared connections.
	Proxy *proxy.Setting
	// RollbackReceipts, if set, makes the client a witness of rollbacks. Close saves the latest receipt.
	RollbackReceipts *receipt.Keeper
	// IsJoiningMachine is set by a machine that asks to join. It verifies the plane as its check-ins will: see package
	// planecert. Do not use it with shared connections or with Client.WithURL.
	IsJoiningMachine bool
}

// Client is a client for one plane. It is safe for concurrent use.
type Client struct {
	url               string
	token             secret.Text
	isAutomationToken bool // the token comes from a token file (Options.IsAutomationToken)
	gateToken         secret.Text
	http              *http.Client
	sharesTransport   bool // the HTTP transport is shared with other clients (see TransportPool)

	interactive          bool
	onTokenExpiring      func(wire.Token) // can be nil
	onTrustsReplacedRoot func()           // can be nil
	rootsHeader          string           // the value of wire.HeaderRoots

	rollbackReceipts *receipt.Keeper // can be nil
	loginRenewal     *LoginRenewal   // can be nil

	accessChangeSigner *accessChangeSigner // signs changes to access rights; nil unless SetAccessChangeSigner was called
	requestSignature   string              // the signature for a single request; doSigningIfRequired() sets it on a copy of the client
}

// New returns a client. It does not connect yet.
func New(o Options) (*Client, error) {
	u, err := wire.NormalizePlaneURL(o.URL)
	if err != nil {
		return nil, fault.Usagef("%q: %s", o.URL, err)
	}

	conf := &tls.Config{MinVersion: tls.VersionTLS13}
	if o.RootsPEM != "" && o.RootsPEM != SystemRoots {
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM([]byte(o.RootsPEM)) {
			return nil, errors.New("the plane's trust roots contain no certificate")
		}
	}

	if o.IsJoiningMachine {
		conf = planecert.Config(u, o.RootsPEM, conf.RootCAs)
	}

	t, kept := pooledTransport(o.PoolContext, u, o.RootsPEM, func() *http.Transport {
		via := proxy.FromEnv(os.Getenv)
		if o.Proxy != nil {
			via = *o.Proxy
		}

		conf.NextProtos = slices.Concat(userALPN, cahint.ALPNForRoots(o.RootsPEM))
		return via.ConfigureTransport(&http.Transport{
			DialContext:            dialer.FromContextOr(&net.Dialer{Timeout: connectTimeout, KeepAlive: 15 * time.Second}),
			TLSClientConfig:        conf,
			TLSHandshakeTimeout:    connectTimeout,
			ResponseHeaderTimeout:  headerTimeout,
			IdleConnTimeout:        90 * time.Second,
			MaxIdleConnsPerHost:    128, // one command sends up to this many requests at the same time
			MaxResponseHeaderBytes: 64 << 10,
			DisableCompression:     true,
		}, o.RootsPEM)
	})

	return &Client{url: u, token: o.Token, isAutomationToken: o.IsAutomationToken, gateToken: o.GateToken,
		sharesTransport: kept, rollbackReceipts: o.RollbackReceipts,
		interactive: o.Interactive, onTokenExpiring: o.OnTokenExpiring, onTrustsReplacedRoot: o.OnTrustsReplacedRoot,
		rootsHeader: strings.Join(cahint.ALPNForRoots(o.RootsPEM), " "),
		http: &http.Client{
			Transport:     t,
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		}}, nil
}

// URL returns the plane's URL in the form that wire.NormalizePlaneURL returns. Login signatures cover the URL in this
// form.
func (c *Client) URL() string { return c.url }

// WithURL returns a copy of the client that reaches the plane at a different URL.
func (c *Client) WithURL(plane string) (*Client, error) {
	u, err := wire.NormalizePlaneURL(plane)
	if err != nil {
		return nil, fault.Usagef("%q: %s", plane, err)
	}
	n := *c
	n.url = u
	return &n, nil
}

// WithToken returns a copy of the client that authenticates with a different token.
func (c *Client) WithToken(token secret.Text) *Client {
	n := *c
	n.token = token
	n.loginRenewal = nil
	return &n
}

// Close closes idle connections, unless other clients use them too.
func (c *Client) Close() {
	c.rollbackReceipts.Save()
	if !c.sharesTransport {
		c.http.CloseIdleConnections()
	}
}

// do sends a request and decodes the response into out.
func (c *Client) do(ctx context.Context, method, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := c.sendWithRelogin(ctx, method, path, in)
	if err != nil {
		return err
	}
	return c.decode(ctx, resp, maxResponseBytes, out)
}

// decode reads at most "limit" bytes of a response, and closes it.
func (c *Client) decode(ctx context.Context, resp *http.Response, limit int, out any) error {
	defer resp.Body.Close()
	r := &io.LimitedReader{R: resp.Body, N: int64(limit)}
	if out == nil {
		io.Copy(io.Discard, r)
		return nil
	}

	if err := json.NewDecoder(r).Decode(out); err != nil {
		if r.N <= 0 {
			return tooLargeError("the plane's response", limit)
		}
		return c.undecodableResponseError(ctx, resp, err)
	}

	drainBody(resp.Body)
	return c.checkRequiredFields(out)
}

// drainBody drains any bytes after the JSON document, because net/http reuses a connection only if the response
// body was read to EOF.
func drainBody(body io.Reader) { io.CopyN(io.Discard, body, 64) }

// request is like do, but returns the response as a T.
func (c *Client) request[T any](ctx context.Context, method, path string, in any) (answer T, err error) {
	err = c.do(ctx, method, path, in, &answer)
	return answer, err
}

// sendOnce sends a request and returns the successful response with an open body. The caller sets the
// time limit through ctx.
func (c *Client) sendOnce(ctx context.Context, method, path string, in any) (*http.Response, error) {
	var body io.Reader
	if in != nil {
		b, err := json.Marshal(in)
		if err != nil {
			return nil, err
		}
		body = bytes.NewReader(b)
	}

	req, err := http.NewRequestWithContext(ctx, method, c.url+path, body)
	if err != nil {
		return nil, err
	}

	req.Header.Set("Accept", "application/json")
	req.Header.Set(wire.HeaderLevel, wire.CurrentLevel.String())
	req.Header.Set("Accept-Encoding", "identity")
	isList := wire.IsResponseCompressible(method, req.URL.Path)
	if isList {
		req.Header.Set("Accept-Encoding", "gzip")
	}
	if in != nil {
		req.Header.Set("Content-Type", "application/json")
	}

	if !c.gateToken.Empty() {
		req.Header.Set(wire.HeaderGate, c.gateToken.Reveal())
	}
	if c.isAutomationToken && c.rootsHeader != "" {
		req.Header.Set(wire.HeaderRoots, c.rootsHeader)
	}
	if c.interactive {
		req.Header.Set(wire.HeaderInteractive, "1")
	}

	if c.requestSignature != "" {
		req.Header.Set(wire.HeaderSignature, c.requestSignature)
	}
	if !c.token.Empty() {
		req.Header.Set("Authorization", "Bearer "+c.token.Reveal())
	}

	c.rollbackReceipts.AddToRequest(req.Header)
	resp, err := c.sendHedged(req)
	if err != nil {
		return nil, c.unreachableError(err)
	}

	c.rollbackReceipts.UpdateFromResponse(resp.Header)
	if isList && resp.Header.Get("Content-Encoding") == "gzip" {
		resp.Header.Del("Content-Encoding")
		resp.Body = &gzipBody{ReadCloser: resp.Body}
	}

	if err := cmp.Or(c.requireSupportedPlane(resp, method, path), c.checkResponse(resp)); err != nil {
		resp.Body.Close()
		return nil, err
	}

	return resp, nil
}

// checkResponse returns an error unless the response comes from a plane and reports success.
func (c *Client) checkResponse(resp *http.Response) error {
	if !isJSON(resp) {
		return c.notAPlaneError(resp)
	}

	if e := resp.Header.Get("Content-Encoding"); e != "" && e != "identity" {
		return fault.New(fault.Unreachable, "not_a_plane",
			"the server at %s compressed its response with an encoding that fleet did not request (%.20s)", c.url, e).
			WithHint("the plane only compresses lists, and only with gzip; check for a proxy between this host and the plane")
	}

	if resp.StatusCode == http.StatusOK {
		if token, ends := expiringToken(resp.Header); ends && c.isAutomationToken && c.onTokenExpiring != nil {
			c.onTokenExpiring(token)
		}
		if resp.Header.Get(wire.HeaderRootReplaced) != "" && c.onTrustsReplacedRoot != nil {
			c.onTrustsReplacedRoot()
		}
		return nil
	}

	var e wire.Error
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxErrorBodyBytes)).Decode(&e); err != nil || e.Error.Code == "" {
		return c.notAPlaneError(resp)
	}

	return c.refusalError(resp, e.Error)
}

func tooLargeError(what string, limit int) *fault.Error {
	return fault.New(fault.Failure, wire.CodeTooLarge, "%s is larger than %d bytes", what, limit)
}

// undecodableResponseError returns the error for a successful response that cannot be decoded.
func (c *Client) undecodableResponseError(ctx context.Context, resp *http.Response, err error) error {
	if ctx.Err() != nil || errors.Is(err, io.ErrUnexpectedEOF) || isNetworkError(err) {
		return c.unreachableError(fmt.Errorf("the response was cut off: %w", err))
	}
	return c.notAPlaneError(resp)
}

func (c *Client) checkRequiredFields(out any) error {
	if hasRequiredFields(out) {
		return nil
	}
	return c.incompleteResponseError()
}

func (c *Client) incompleteResponseError() error {
	return fault.New(fault.Unreachable, "not_a_plane", "the server at %s is not a plane: its response is incomplete", c.url).
		WithHint("the response may have come from a captive portal or proxy, or the plane may be faulty; nothing was stored")
}

func isNetworkError(err error) bool {
	_, ok := errors.AsType[net.Error](err)
	return ok
}

func isJSON(r *http.Response) bool {
	t, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	return strings.TrimSpace(t) == "application/json"
}

// codeUnreachable is the error code for a request that got no complete response.
const codeUnreachable = "plane_unreachable"

// IsUnanswered reports whether an error means that no plane responded, rather than that the plane refused the request.
func IsUnanswered(err error) bool {
	code := fault.CodeOf(err)
	return code == codeUnreachable || code == "plane_untrusted" || code == "not_a_plane"
}

// unreachableError returns the error for a request that got no complete response. Its text contains the
// cause.
func (c *Client) unreachableError(err error) error {
	if ue, ok := errors.AsType[*url.Error](err); ok {
		err = ue.Err
	}
	if errors.Is(err, context.Canceled) {
		return err
	}

	if cause := proxy.AsProxyError(err); cause != nil {
		err = cause
	}

	e := fault.New(fault.Unreachable, codeUnreachable, "cannot reach the plane %s: %w", c.url, err)
	e.Hint = macprivacy.LocalNetworkHint(runtime.GOOS, err)
	_, isUnknownIssuer := errors.AsType[x509.UnknownAuthorityError](err)
	_, isWrongHost := errors.AsType[x509.HostnameError](err)
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	cert := planecert.RejectedCertificate(err)

	isForeign := cert != nil && !planecert.HasPlaneIssuerName(cert)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		e.Hint = "on the plane's host, check that planed is running: sudo planed status"
	case isForeign && isUnknownIssuer:
		e.Code = "plane_untrusted"
		e.Hint = foreignIssuerHint(cert) + "; only if the plane's operator changed its root, log in again with --ca-pin"
	case isForeign && isWrongHost:
		e.Code = "plane_untrusted"
		e.Hint = foreignIssuerHint(cert) + "; otherwise use the URL that was given to planed init"
	case isUnknownIssuer:
		e.Code = "plane_untrusted"
		e.Hint = "the certificate is not signed by this plane's root CA, so this may be a different server; if the root has changed, log in again with --ca-pin\n" +
			NewInvitationHint
	case isWrongHost:
		e.Code = "plane_untrusted"
		e.Hint = "the certificate is for another host name; use the URL that was given to planed init"
	case isInvalid && invalid.Reason == x509.Expired:
		e.Code = "plane_untrusted"
		e.Hint = "the local clock reads " + printable.LocalTime(time.Now()) +
			"; if that is wrong, correct it; otherwise ask the plane's operator to check its clock and certificate"
	}

	return e
}

func foreignIssuerHint(cert *x509.Certificate) string {
	return "the certificate was issued by " + planecert.IssuerName(cert) + "; " + planecert.TLSInspectionHint
}

// notAPlaneError returns the error for a response that does not come from a plane, such as a captive portal page, a
// proxy error or a redirect.
func (c *Client) notAPlaneError(resp *http.Response) error {
	what := resp.Header.Get("Content-Type")
	if what == "" {
		what = "no content type"
	}
	if resp.StatusCode >= 300 && resp.StatusCode < 400 {
		what = "a redirect"
	}
	return fault.New(fault.Unreachable, "not_a_plane", "the server at %s is not a plane: HTTP %d, %.80s", c.url, resp.StatusCode, what).
		WithHint("the response may have come from a captive portal or proxy; open a web page in a browser, or ask your network administrator")
}

// MachineDeletedError reports that a machine was deleted, when, and by whom. Requests about a deleted machine fail
// with an error that wraps a MachineDeletedError.
type MachineDeletedError struct{ Deleted wire.Deleted }

func (e *MachineDeletedError) Error() string {
	d := e.Deleted
	name := d.Machine
	if d.Name != "" {
		name = d.Name + " (" + d.Machine + ")"
	}
	last := "its credential was never used"
	if d.CredentialLastPresented != nil {
		last = "its credential was last used at " + d.CredentialLastPresented.DisplayLocal()
	}
	return fmt.Sprintf("%s was deleted at %s by %s; %s", name, d.At.DisplayLocal(), d.By, last)
}

// refusalError converts the plane's error response to an error with an exit code.
func (c *Client) refusalError(resp *http.Response, d wire.ErrorDetail) error {
	msg := d.Message
	if msg == "" {
		msg = d.Code
	}

	e := &fault.Error{Code: d.Code, Msg: "the plane refused the request: " + msg, Hint: fault.SuggestedBy("the plane", d.Hint), ExitStatus: fault.Failure}
	switch resp.StatusCode {
	case http.StatusUnauthorized:
		e.Code, e.ExitStatus = wire.CodeLoginRequired, fault.NeedPerson
		e.Msg = "the plane " + c.url + " does not accept this session or token: it is unknown or has expired"
		e.Hint = "fleet login " + printable.ShellCommand(c.url)
		if c.isAutomationToken {
			e.Msg = "the plane " + c.url + " does not accept this token: it is unknown or has expired"
			e.Hint = "fleet token add NAME --scope read --expires 30d --out FILE"
		}
		if token, ended := expiringToken(resp.Header); ended && c.isAutomationToken {
			e.Msg = "the plane " + c.url + " does not accept this token: " + token.Name + " expired at " + token.ExpiresAt.DisplayLocal()
			e.Hint = TokenRenewalHint(token)
		}
	case http.StatusNotFound:
		e.ExitStatus, e.Msg = fault.NotFound, "the plane responded: "+msg
	case http.StatusGone:
		e.ExitStatus, e.Msg = fault.NotFound, "the plane responded: "+msg
		if d.DeletedMachine != nil {
			gone := &MachineDeletedError{*d.DeletedMachine}
			e.Msg, e.Err = gone.Error(), gone
		}
	case http.StatusForbidden, http.StatusConflict:
		e.ExitStatus = fault.Refused
		if d.Code == wire.CodeServerRestored {
			e.Msg = "the server was restored from a backup and needs attention: it serves only machines until it is brought up to date"
			e.Hint = wire.RestoredHint
		}
	case http.StatusBadRequest:
		e.ExitStatus = fault.Usage
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		e.ExitStatus = fault.Unreachable
		e.Msg = "the plane is temporarily unavailable: " + msg
		if s := int(retryafter.Of(resp.Header, 24*time.Hour).Seconds()); s > 0 && e.Hint == "" {
			e.Hint = fmt.Sprintf("try again in %d seconds", s)
		}
	}

	return e
}

// Version returns the version of the plane. It needs no token.
func (c *Client) Version(ctx context.Context) (wire.Version, error) {
	return c.request[wire.Version](ctx, "GET", wire.PathVersion, nil)
}
