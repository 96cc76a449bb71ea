// Package plane sends a machine's requests to the plane. They are short outbound HTTPS requests,
// each with deadlines for connecting, writing and reading the answer (R17). The client trusts only
// the roots that it was given, follows no redirects and limits the size of an answer.
//
// The client maps error answers to refusal codes (R22). An answer whose HTTP status and content do not match
// one of these codes says nothing about the credential, because it may come from a captive portal.
//
// The package knows nothing about files and schedules, and does not react to refusals.
package plane

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/planetime"
	"fleet.example/fleet/core/client/dialer"
	"fleet.example/fleet/core/client/planecert"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/client/receipt"
	"fleet.example/fleet/core/client/retryafter"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/macprivacy"
)

// Timeouts and limits for a single request.
const (
	connectTimeout  = 10 * time.Second
	writeTimeout    = 10 * time.Second
	responseTimeout = 15 * time.Second
	totalTimeout    = 30 * time.Second

	maxRetryAfter = 15 * time.Minute
)

// Client talks to one plane. It is safe for concurrent use.
type Client struct {
	baseURL       string
	gateToken     string
	roots         *x509.CertPool // nil means the system's roots
	http          *http.Client
	usesMutualTLS bool // the client presents a certificate instead of a bearer token
	shortForm     shortForm

	// RollbackReceipts, if set before the first request, makes the machine a witness of rollbacks. Every request presents the
	// receipt, except a short check-in on an open connection (R45).
	RollbackReceipts *receipt.Keeper
	// PlaneTime, if set before the first request, makes the client tolerate a clock that is ahead. See package planecert.
	PlaneTime *planetime.Keeper
}

// New returns a client that presents bearer tokens and trusts only p's roots.
func New(p credential.PlaneConfig, gate *wire.CredentialGate, via proxy.Setting) (*Client, error) {
	c := NewWithTransport(nil, p, gate)
	tr, err := c.newTransport(p, via)
	if err != nil {
		return nil, err
	}
	c.http.Transport = tr
	c.roots = tr.TLSClientConfig.RootCAs
	return c, nil
}

// NewMutual returns a client that authenticates with a client certificate to the listener at url. Each
// request presents the certificate that source() returns. A connection that was opened with another
// certificate is not used again.
func NewMutual(p credential.PlaneConfig, gate *wire.CredentialGate, via proxy.Setting, url string, source func() *tls.Certificate) (*Client, error) {
	p.URL = url
	c := NewWithTransport(nil, p, gate)
	tr, err := c.newTransport(p, via)
	if err != nil {
		return nil, err
	}
	c.http.Transport = &mutualTransport{template: tr, getCertificate: source}
	c.usesMutualTLS, c.roots = true, tr.TLSClientConfig.RootCAs
	return c, nil
}

func (c *Client) newTransport(p credential.PlaneConfig, via proxy.Setting) (*http.Transport, error) {
	var roots *x509.CertPool // nil means the system's roots
	if p.RootsPEM != wire.SystemRoots {
		roots = x509.NewCertPool()
		if !roots.AppendCertsFromPEM([]byte(p.RootsPEM)) {
			return nil, errors.New("the plane's roots contain no certificate")
		}
	}

	return via.ConfigureTransport(&http.Transport{
		DialContext:            dial,
		TLSClientConfig:        planecert.ConfigWithKnownTime(p.URL, p.RootsPEM, roots, func() time.Time { return c.PlaneTime.Estimate() }),
		TLSHandshakeTimeout:    connectTimeout,
		ResponseHeaderTimeout:  responseTimeout,
		MaxIdleConns:           2,
		MaxIdleConnsPerHost:    1,
		MaxConnsPerHost:        3, // a check-in, the work that follows it, and a request about orders
		MaxResponseHeaderBytes: 16 << 10,
		WriteBufferSize:        2 << 10,
		ReadBufferSize:         2 << 10,
		DisableCompression:     true,
	}, p.RootsPEM), nil
}

// NewWithTransport is like New, but sends its requests through tr and ignores p's trust roots.
func NewWithTransport(tr http.RoundTripper, p credential.PlaneConfig, gate *wire.CredentialGate) *Client {
	c := &Client{baseURL: strings.TrimRight(p.URL, "/"), http: &http.Client{
		Transport:     tr,
		Timeout:       totalTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	if gate != nil {
		c.gateToken = gate.Value
	}
	return c
}

// writeDeadlineConn sets a deadline for every write. net/http sets the other deadlines.
type writeDeadlineConn struct{ net.Conn }

func (c writeDeadlineConn) Write(b []byte) (int, error) {
	c.SetWriteDeadline(time.Now().Add(writeTimeout))
	return c.Conn.Write(b)
}

func dial(ctx context.Context, network, addr string) (net.Conn, error) {
	// Send no TCP keepalive probes. They would wake up a laptop, and the next check-in notices a dead
	// connection anyway.
	d := net.Dialer{Timeout: connectTimeout, KeepAliveConfig: net.KeepAliveConfig{Enable: false}, KeepAlive: -1}
	c, err := dialer.FromContextOr(&d)(ctx, network, addr)
	if err != nil {
		if hint := macprivacy.LocalNetworkHint(runtime.GOOS, err); hint != "" {
			err = fmt.Errorf("%w (%s)", err, hint)
		}
		return nil, err
	}
	return writeDeadlineConn{c}, nil
}

// Close closes idle connections.
func (c *Client) Close() {
	c.shortForm.isConnOpen.Store(false)
	c.http.CloseIdleConnections()
}

// Refusal is an answer that reports an error or cannot be used.
type Refusal struct {
	// Code is wire.CodeUnauthorized, CodeBehind, CodeRevoked or CodeBusy. If it is
	// empty, the request failed for a reason that says nothing about the
	// credential.
	Code             string
	HTTPStatus       int
	RevokedMachineID string // the ID of the deleted machine, if Code is CodeRevoked
	RetryAfter       time.Duration
	Message          string
	// CurrentMaterialVersions is set if the requested version of a material is not available. It maps each kind of material to the
	// version that the plane currently distributes.
	CurrentMaterialVersions map[string]int64
	notFound                bool // the requested material version or order does not exist on the plane
	badRequest              bool // the plane cannot read the request
}

func (r *Refusal) Error() string {
	if r.Code != "" {
		return "the plane refused the request: " + r.Code
	}
	return r.Message
}

// IsCredentialBehind reports whether the credential was replaced by a newer one.
func (r *Refusal) IsCredentialBehind() bool { return r.Code == wire.CodeBehind }

// CheckIn sends one check-in.
func (c *Client) CheckIn(ctx context.Context, cred credential.Credential, mark wire.CheckInHeader, body []byte) (*wire.CheckAnswer, error) {
	answer, err := c.sendCheckIn(ctx, cred, mark, body)
	if err != nil {
		return nil, err
	}
	if err := validateAndSanitize(&answer, cred.MachineID); err != nil {
		return nil, err
	}
	return &answer, nil
}

// validateAndSanitize validates the plane's response to a check-in. It returns an error if the response is for another
// machine. A malformed interval, request or `EchoMark` field is merely cleared, because the machine can work without it.
func validateAndSanitize(a *wire.CheckAnswer, machine string) error {
	if a.MachineID != machine {
		return &Refusal{HTTPStatus: http.StatusOK, Message: "the response is for another machine"}
	}

	for _, v := range []*float64{&a.IntervalS, &a.MinGapS, &a.TestIntervalFloorS} {
		if math.IsNaN(*v) || *v < 0 || *v > 30*24*3600 {
			*v = 0
		}
	}

	// Drop the plane's request for a rotation, logs or a probe if its time cannot be encoded as JSON, because the
	// machine must store that time and send it back. The time package can parse some times that it cannot encode.
	for _, at := range []**time.Time{&a.Requests.RotateRequestedAt, &a.Requests.LogsRequestedAt, &a.Requests.ProbeRequestedAt} {
		if _, err := json.Marshal(*at); err != nil {
			*at = nil
		}
	}

	// The machine repeats a.EchoMark in a header of its next check-in. With a malformed mark, net/http
	// might refuse to send that check-in.
	if h, err := wire.ParseCheckInHeader("instance=x; seq=1; mark=" + a.EchoMark); err != nil || h.LastMark != a.EchoMark {
		a.EchoMark = ""
	}

	return nil
}

// RegisterNextSecret sends the plane the digest of the machine's next secret. It authenticates with cred, the
// current credential.
func (c *Client) RegisterNextSecret(ctx context.Context, cred credential.Credential, req wire.RotateRequest) error {
	body, err := json.Marshal(req)
	if err != nil {
		return err
	}

	var answer wire.RotateAnswer
	if err := c.post(ctx, wire.PathRotate, cred, "", body, &answer); err != nil {
		return err
	}
	if answer.MachineID != cred.MachineID || answer.NewGeneration != req.NewGeneration {
		return &Refusal{HTTPStatus: http.StatusOK, Message: "the response is for another machine or another credential generation"}
	}
	if req.Join != nil && !answer.Joined {
		return ErrNotJoined
	}

	return nil
}

// ErrNotJoined means that the plane has ignored RotateRequest.Join.
var ErrNotJoined = errors.New("the plane has no record of this machine's admission")

// FetchMaterial fetches one version of the gate token or of a signed statement. If the plane currently distributes
// another version, m is nil and `want` is that version.
func (c *Client) FetchMaterial(ctx context.Context, cred credential.Credential, kind string, version int64) (m *wire.Material, want int64, err error) {
	m = &wire.Material{}
	err = c.do(ctx, http.MethodGet, wire.PathMaterial+"/"+kind+"/"+strconv.FormatInt(version, 10), cred, "", nil, m)
	var r *Refusal
	switch {
	case errors.As(err, &r) && r.notFound:
		return nil, r.CurrentMaterialVersions[kind], nil
	case err != nil:
		return nil, 0, err
	case m.Kind != kind || m.Version != version:
		return nil, 0, &Refusal{HTTPStatus: http.StatusOK, Message: "the response does not contain the requested shared settings"}
	}

	return m, 0, nil
}

// RequestCertificate requests a client certificate. It authenticates with the bearer token in cred.
func (c *Client) RequestCertificate(ctx context.Context, cred credential.Credential, req wire.CertificateRequest) (*wire.CertificateAnswer, error) {
	body, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}

	var answer wire.CertificateAnswer
	if err := c.post(ctx, wire.PathCertificate, cred, "", body, &answer); err != nil {
		return nil, err
	}
	if answer.MachineID != cred.MachineID {
		return nil, &Refusal{HTTPStatus: http.StatusOK, Message: "the response is for another machine"}
	}

	if _, err := json.Marshal(answer.BearerSwitchRequestedAt); err != nil { // as in validateAndSanitize
		answer.BearerSwitchRequestedAt = time.Time{}
	}

	return &answer, nil
}

// RequestReadmission asks a plane that has forgotten this machine to admit it again, and returns the plane's time.
func (c *Client) RequestReadmission(ctx context.Context, cred credential.Credential, req wire.Readmission) (time.Time, error) {
	body, err := json.Marshal(req)
	if err != nil {
		return time.Time{}, err
	}

	var answer wire.ReadmissionAnswer
	err = c.post(ctx, wire.PathEnrollAgain, cred, "", body, &answer)
	return answer.PlaneTime, err
}

// CheckConnection tests the connection with a request that changes nothing.
func (c *Client) CheckConnection(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.baseURL+wire.PathHealthz, nil)
	if err != nil {
		return err
	}

	c.RollbackReceipts.AddToRequest(req.Header)
	resp, err := c.http.Do(req)
	if err != nil {
		return c.explainError(err)
	}
	defer resp.Body.Close()

	io.Copy(io.Discard, io.LimitReader(resp.Body, wire.MaxAnswerBytes))
	if resp.StatusCode != http.StatusOK {
		return parseRefusal(resp.StatusCode, nil, nil)
	}

	return nil
}

func (c *Client) post(ctx context.Context, path string, cred credential.Credential, mark string, body []byte, into any) error {
	return c.do(ctx, http.MethodPost, path, cred, mark, body, into)
}

func (c *Client) do(ctx context.Context, method, path string, cred credential.Credential, mark string, body []byte, into any) error {
	req, err := c.newRequest(ctx, method, path, cred, body)
	if err != nil {
		return err
	}

	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "fleet-agent")
	c.RollbackReceipts.AddToRequest(req.Header)
	if mark != "" {
		req.Header.Set(wire.HeaderCheckIn, mark)
	}

	client, limit := *c.http, wire.MaxAnswerBytes
	switch route, _, _ := strings.Cut(path, "?"); route {
	case wire.PathOrderClaim:
		client.Timeout, limit = claimTimeout, wire.MaxOrderOfferBytes
	case wire.PathLogUpload:
		client.Timeout = uploadTimeout
		req.Header.Set("Content-Type", "application/gzip")
	}

	got, err := c.exchange(&client, req, limit)
	if err != nil {
		return err
	}

	return got.decode(into)
}

// newRequest returns a request with the machine's credential and the gate token.
func (c *Client) newRequest(ctx context.Context, method, path string, cred credential.Credential, body []byte) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.baseURL+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	// Over a connection with a client certificate, the bearer token is sent only to
	// request another certificate.
	if !c.usesMutualTLS || path == wire.PathCertificate {
		req.Header.Set("Authorization", "Bearer "+cred.MachineID+"."+cred.Secret.Reveal())
	}
	if c.gateToken != "" {
		req.Header.Set(wire.HeaderGate, c.gateToken)
	}

	// Every request can be repeated safely. This map entry lets net/http retry the request if a reused connection
	// turns out to be closed. Because the value is nil, no header is sent.
	req.Header["X-Idempotency-Key"] = nil
	return req, nil
}

// response is a complete HTTP response.
type response struct {
	status int
	header http.Header
	body   []byte
}

// exchange sends a request and reads a response whose body has at most limit bytes.
func (c *Client) exchange(client *http.Client, req *http.Request, limit int) (response, error) {
	resp, err := client.Do(req)
	if err != nil {
		// A failed connection is not used again (R17). But if the proxy refused a new tunnel, an open one may be the only way
		// to receive a new proxy setting.
		if proxy.AsProxyError(err) == nil {
			c.Close()
		}
		return response{}, c.explainError(err)
	}
	defer resp.Body.Close()

	b, err := io.ReadAll(io.LimitReader(resp.Body, int64(limit)+1))
	if err != nil {
		c.Close()
		return response{}, c.explainError(err)
	}

	if len(b) > limit {
		c.Close()
		return response{}, &Refusal{HTTPStatus: resp.StatusCode, Message: "the response is too long"}
	}

	c.shortForm.isConnOpen.Store(!resp.Close)
	c.RollbackReceipts.UpdateFromResponse(resp.Header)
	return response{resp.StatusCode, resp.Header, b}, nil
}

// decode reads the document of a successful response, and returns a Refusal for any other.
func (r response) decode(into any) error {
	if r.status != http.StatusOK {
		return parseRefusal(r.status, r.header, r.body)
	}
	if err := json.Unmarshal(r.body, into); err != nil {
		return &Refusal{HTTPStatus: r.status, Message: "the response is not from the plane: it is not the expected JSON"}
	}
	return nil
}

// parseRefusal returns the Refusal for an answer with an error status. It accepts an error code only if the HTTP
// status matches that code.
func parseRefusal(status int, header http.Header, body []byte) *Refusal {
	r := &Refusal{HTTPStatus: status, Message: "the plane responded with status " + strconv.Itoa(status)}
	r.RetryAfter = retryafter.Of(header, maxRetryAfter)
	var doc wire.Error
	if json.Unmarshal(body, &doc) != nil || doc.Error.Code == "" {
		r.Message = fmt.Sprintf("the response with status %d is not from the plane; a captive portal or a proxy may have sent it", status)
		if status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests {
			r.Code = wire.CodeBusy
		}
		return r
	}

	agreed := map[string]int{wire.CodeUnauthorized: 401, wire.CodeBehind: 409, wire.CodeRevoked: 410}
	switch code := doc.Error.Code; {
	case code == wire.CodeNotFound && status == http.StatusNotFound:
		r.notFound, r.CurrentMaterialVersions = true, doc.Error.WantMaterialVersions
	case code == wire.CodeBadRequest && status == http.StatusBadRequest:
		r.badRequest = true
	case agreed[code] == status:
		r.Code, r.RevokedMachineID = code, doc.Error.Machine
	case status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests:
		r.Code = wire.CodeBusy
	}

	return r
}

// networkError describes a network failure in terms of the plane's host name. It replaces net/http's error
// text, which would show the request and an IP address.
type networkError struct {
	text  string
	cause error
}

func (e *networkError) Error() string { return e.text }
func (e *networkError) Unwrap() error { return e.cause }

// maxErrorText limits the text of a network error, in characters.
const maxErrorText = 300

// newNetworkError returns a network error. The text can come from an unknown server, for example the status line of
// a proxy. Control characters are therefore removed, and a long text is truncated.
func newNetworkError(text string, cause error) *networkError {
	n := 0
	text = strings.Map(func(c rune) rune {
		if n++; n > maxErrorText || !strconv.IsPrint(c) {
			return -1
		}
		return c
	}, text)
	return &networkError{text, cause}
}

func (c *Client) wrapNetworkError(err error) error {
	var lookup *net.DNSError
	var errno syscall.Errno

	var timeout net.Error
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err
	}

	who := "the plane at " + strings.TrimPrefix(c.baseURL, "https://")
	text := fmt.Sprintf("cannot reach %s: %s", who, err)
	switch {
	case errors.As(err, &lookup):
		text = fmt.Sprintf("cannot reach %s: cannot look up %s: %s", who, lookup.Name, lookup.Err)
	case errors.As(err, &errno):
		text = fmt.Sprintf("cannot reach %s: %s", who, errno)
	case errors.As(err, &timeout) && timeout.Timeout():
		text = who + " did not respond in time"
	}

	return newNetworkError(text, err)
}

// explainError describes the most common failures in words that tell a person what to check.
func (c *Client) explainError(err error) error {
	if cause := proxy.AsProxyError(err); cause != nil {
		return newNetworkError(cause.Error(), cause)
	}

	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		if off := c.diagnoseClockSkew(err, time.Now()); off != nil {
			return off
		}
		return wrongCertificateError("was not issued by the plane's CA, and has expired or is not valid yet", err)
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return wrongCertificateError("was not issued by the plane's CA", err)
	}
	if _, ok := errors.AsType[x509.HostnameError](err); ok {
		return wrongCertificateError("is for another host name", err)
	}

	return c.wrapNetworkError(err)
}

func wrongCertificateError(problem string, cause error) error {
	text := "the server is not the plane: its certificate " + problem
	if cert := planecert.RejectedCertificate(cause); cert != nil && !planecert.HasPlaneIssuerName(cert) {
		text += " (issuer: " + planecert.IssuerName(cert) + "); " + planecert.TLSInspectionHint
	}
	return newNetworkError(text, cause)
}
