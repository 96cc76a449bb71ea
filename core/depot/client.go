package depot

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/printable"
)

// Place says where a depot is, and how to recognize it.
type Place struct {
	URL string `json:"url"`
	Pin string `json:"pin"` // can be empty for S3
	// The remaining fields are set only for S3. URL is then the endpoint.
	Bucket string `json:"bucket,omitempty"`
	Prefix string `json:"prefix,omitempty"` // without a slash at either end
	Region string `json:"region,omitempty"`
}

// PinOf returns the pin of a depot's certificate. It covers only the public key.
func PinOf(c *x509.Certificate) string {
	return fmt.Sprintf("sha256:%x", sha256.Sum256(c.RawSubjectPublicKeyInfo))
}

// ParsePin returns a pin in the form that PinOf returns.
func ParsePin(s string) (string, error) {
	digits, found := strings.CutPrefix(s, "sha256:")
	digest, err := secret.ParseDigest(digits)
	if !found || err != nil {
		return "", errors.New("a pin is sha256: and 64 hexadecimal digits")
	}
	return "sha256:" + digest.Hex(), nil
}

// ParseURL returns a depot's URL without a trailing slash.
func ParseURL(s string) (string, error) {
	s = strings.TrimSuffix(s, "/")
	u, err := url.Parse(s)
	if err != nil || u.Hostname() == "" || s != "https://"+u.Host {
		return "", errors.New("the URL of a depot is https://HOST or https://HOST:PORT")
	}
	return s, nil
}

const (
	connectWithin = 10 * time.Second
	answerWithin  = 20 * time.Second
	// TransferWithin limits a whole request. A megabyte then needs about 14 kbit/s.
	TransferWithin = 10 * time.Minute
	maxText        = 512 // of a refusal or a room, in bytes
)

// Errors that a Client returns.
var (
	ErrMissing     = errors.New("the depot does not have it")
	ErrUnreachable = errors.New("cannot reach the depot")
	ErrPin         = errors.New("its certificate does not match the pin")
)

// Refusal is an answer of the depot that is not a success.
type Refusal struct {
	Status int
	Text   string // printable
}

func (r *Refusal) Error() string {
	return fmt.Sprintf("the depot refuses: %s (status %d)", r.Text, r.Status)
}

// Route says how a computer or a machine reaches a depot.
type Route struct {
	Proxy      proxy.Setting
	ProxyRoots string // see proxy.Setting.Apply
}

// Client sends requests to a depot. It is safe for concurrent use. Its errors contain no token and no link.
type Client struct {
	url, pin  string
	transport *http.Transport
}

// NewClient returns a client, which the caller must close. Without a pin, the system's roots verify the depot.
func NewClient(url, pin string, route Route) *Client {
	checkPin := func(state tls.ConnectionState) error {
		if PinOf(state.PeerCertificates[0]) != pin {
			return ErrPin
		}
		return nil
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12} // some S3 servers have no TLS 1.3
	if pin != "" {
		config.InsecureSkipVerify = true // the pin replaces the check of names, dates and roots
		config.VerifyConnection = checkPin
	}
	transport := &http.Transport{
		DialContext:            (&net.Dialer{Timeout: connectWithin}).DialContext,
		TLSClientConfig:        config,
		TLSHandshakeTimeout:    connectWithin,
		IdleConnTimeout:        90 * time.Second,
		MaxIdleConnsPerHost:    64,
		MaxResponseHeaderBytes: 16 << 10,
		DisableCompression:     true,
		ExpectContinueTimeout:  2 * time.Second,
	}
	return &Client{url, pin, route.Proxy.Apply(transport, route.ProxyRoots)}
}

// Close closes the idle connections.
func (c *Client) Close() { c.transport.CloseIdleConnections() }

// Follow returns the bytes behind a link (see Reservation.Link), which are not verified yet, or ErrMissing.
func (c *Client) Follow(ctx context.Context, link string) ([]byte, error) {
	data, err := c.do(ctx, request{method: http.MethodGet, path: link, limit: MaxObject})
	if missing(err) {
		return nil, ErrMissing
	}
	return data, err
}

type request struct {
	method, path string
	header       http.Header
	body         [][]byte // in parts, so that an object is not copied
	limit        int64    // an answer is cut off after this many bytes
}

func (c *Client) prepare(ctx context.Context, r request) (*http.Request, error) {
	prepared, err := http.NewRequestWithContext(ctx, r.method, c.url+r.path, nil)
	if err != nil || !strings.HasPrefix(r.path, "/") || prepared.URL.Scheme != "https" {
		return nil, errors.New("the URL of the depot is not valid")
	}
	maps.Copy(prepared.Header, r.header)
	for _, part := range r.body {
		prepared.ContentLength += int64(len(part))
	}
	if prepared.ContentLength > 0 {
		prepared.GetBody = func() (io.ReadCloser, error) {
			parts := net.Buffers(slices.Clone(r.body))
			return io.NopCloser(&parts), nil
		}
		prepared.Body, _ = prepared.GetBody()
	}
	if prepared.ContentLength > 64<<10 {
		prepared.Header.Set("Expect", "100-continue") // a refused upload then costs the machine no data
	}
	return prepared, nil
}

// do sends one request, and follows no redirect.
func (c *Client) do(ctx context.Context, r request) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, TransferWithin)
	defer cancel()
	prepared, err := c.prepare(ctx, r)
	if err != nil {
		return nil, err
	}
	// A slow link needs time for the body, which may all be in the kernel's buffer when the wait for the answer begins.
	silence := time.AfterFunc(answerWithin+TransferWithin*time.Duration(prepared.ContentLength)/MaxPart, cancel)
	response, err := c.transport.RoundTrip(prepared)
	silence.Stop()
	if err != nil {
		return nil, c.unreachable(ctx, err)
	}
	defer response.Body.Close()
	if response.StatusCode/100 != 2 {
		text, _ := io.ReadAll(io.LimitReader(response.Body, maxText))
		return nil, &Refusal{response.StatusCode, reasonIn(string(text))}
	}
	var data bytes.Buffer
	data.Grow(int(min(max(response.ContentLength, 0), r.limit)) + bytes.MinRead)
	if _, err := data.ReadFrom(io.LimitReader(response.Body, r.limit)); err != nil {
		return nil, c.unreachable(ctx, err)
	}
	return data.Bytes(), nil
}

func (c *Client) unreachable(ctx context.Context, err error) error {
	switch failure := proxy.Failure(err); {
	case failure != nil:
		err = errors.New(strings.Replace(failure.Error(), "the plane", "the depot", 1))
	case ctx.Err() != nil:
		err = errors.New("no answer in time")
	case !errors.Is(err, ErrPin):
		err = errors.New(printable.Line(err.Error()))
	}
	return fmt.Errorf("%w %s: %w", ErrUnreachable, c.url, err)
}
