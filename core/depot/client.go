package depot

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/proxy"
	"fleet.example/fleet/core/secret"
)

// Place says where a depot is, and how to recognize it.
type Place struct {
	URL string `json:"url"`
	Pin string `json:"pin"`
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
	ErrMissing     = errors.New("the depot does not have the object")
	ErrUnreachable = errors.New("cannot reach the depot")
	ErrPin         = errors.New("its certificate does not match the pin")
)

// Refusal is an answer of the depot with another status than 200.
type Refusal struct {
	Status int
	Text   string // printable
}

func (r *Refusal) Error() string {
	return fmt.Sprintf("the depot refuses: %s (status %d)", r.Text, r.Status)
}

// Client talks to the built-in depot. It is safe for concurrent use. Its errors contain no token and no object's name.
type Client struct {
	place     Place
	transport *http.Transport
}

// NewClient returns a client that connects through the proxy. See proxy.Setting.Apply for proxyRoots. The caller must
// close the client.
func NewClient(place Place, via proxy.Setting, proxyRoots string) *Client {
	checkPin := func(state tls.ConnectionState) error {
		if PinOf(state.PeerCertificates[0]) != place.Pin {
			return ErrPin
		}
		return nil
	}
	transport := &http.Transport{
		DialContext: (&net.Dialer{Timeout: connectWithin}).DialContext,
		// The pin replaces the check of names, dates and roots.
		TLSClientConfig:        &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true, VerifyConnection: checkPin},
		TLSHandshakeTimeout:    connectWithin,
		IdleConnTimeout:        90 * time.Second,
		MaxIdleConnsPerHost:    64,
		MaxResponseHeaderBytes: 16 << 10,
		DisableCompression:     true,
		ExpectContinueTimeout:  2 * time.Second, // a refused upload then costs the machine no data
	}
	return &Client{place, via.Apply(transport, proxyRoots)}
}

// Place returns the place of the depot.
func (c *Client) Place() Place { return c.place }

// Close closes the idle connections.
func (c *Client) Close() { c.transport.CloseIdleConnections() }

// Reach returns an error unless the depot answers and has the right certificate.
func (c *Client) Reach(ctx context.Context) error {
	_, err := c.Get(ctx, Object{Slot: RandomSlot(), Stream: Output})
	if errors.Is(err, ErrMissing) {
		return nil
	}
	return err
}

// SignRequest returns a request for a room that lasts until the given time. sign() signs in wire.NamespaceRoom.
func (c *Client) SignRequest(until time.Time, limitBytes int64, sign func(message []byte) ([]byte, error)) (SignedRequest, error) {
	text, err := json.Marshal(RoomRequest{Pin: c.place.Pin, SignedAt: time.Now().UTC(), Until: until.UTC(), LimitBytes: limitBytes})
	if err != nil {
		return SignedRequest{}, err
	}
	signature, err := sign(text)
	return SignedRequest{Text: text, Signature: string(signature)}, err
}

// MakeRoom asks the depot for a room.
func (c *Client) MakeRoom(ctx context.Context, request SignedRequest) (Room, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return Room{}, err
	}
	text, err := c.do(ctx, http.MethodPost, PathRooms, secret.Text{}, body, maxText)
	if err != nil {
		return Room{}, err
	}
	if valid, _ := regexp.Match(`^[0-9A-Za-z,:+/]+\.[0-9a-f]{64}$`, text); !valid {
		return Room{}, errors.New("the answer of the depot is not a room")
	}
	return Room{secret.Of(string(text))}, nil
}

// Put stores an object. It is safe to repeat.
func (c *Client) Put(ctx context.Context, token secret.Text, o Object, data []byte) error {
	_, err := c.do(ctx, http.MethodPut, PathObjects+o.Name(), token, data, maxText)
	return err
}

// Get returns an object's bytes, which are not verified yet, or ErrMissing.
func (c *Client) Get(ctx context.Context, o Object) ([]byte, error) {
	data, err := c.do(ctx, http.MethodGet, PathObjects+o.Name(), secret.Text{}, nil, MaxObject)
	if refusal, refused := errors.AsType[*Refusal](err); refused && refusal.Status == http.StatusNotFound {
		return nil, ErrMissing
	}
	return data, err
}

// do sends one request, and follows no redirect. It cuts off an answer that has more than "limit" bytes.
func (c *Client) do(ctx context.Context, method, path string, token secret.Text, body []byte, limit int64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, TransferWithin)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, c.place.URL+path, bytes.NewReader(body))
	if err != nil {
		return nil, errors.New("the URL of the depot is not valid")
	}
	if !token.Empty() {
		request.Header.Set("Authorization", "Bearer "+token.Reveal())
		request.Header.Set("Expect", "100-continue")
	}
	// A slow link needs time for the body, which may all be in the kernel's buffer when the wait for the answer begins.
	silence := time.AfterFunc(answerWithin+TransferWithin*time.Duration(len(body))/MaxPart, cancel)
	response, err := c.transport.RoundTrip(request)
	silence.Stop()
	if err != nil {
		return nil, c.unreachable(ctx, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(response.Body, maxText))
		return nil, &Refusal{response.StatusCode, printable.Line(strings.TrimSpace(string(text)))}
	}
	data, err := io.ReadAll(io.LimitReader(response.Body, limit))
	if err != nil {
		return nil, c.unreachable(ctx, err)
	}
	return data, nil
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
	return fmt.Errorf("%w %s: %w", ErrUnreachable, c.place.URL, err)
}
