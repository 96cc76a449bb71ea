package planeclient

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/client/dialer"
	"fleet.example/fleet/core/client/planecert"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/cahint"
	"fleet.example/fleet/core/protocol/wire"
)

// ParsePin parses a pin of the form sha256:HEX.
func ParsePin(s string) ([sha256.Size]byte, error) {
	var pin [sha256.Size]byte
	digits, ok := strings.CutPrefix(strings.TrimSpace(s), "sha256:")
	b, err := hex.DecodeString(digits)
	if !ok || err != nil || len(b) != len(pin) {
		return pin, fault.Usagef("%q is not a pin of the form sha256:HEX with 64 hexadecimal digits", s)
	}
	copy(pin[:], b)
	return pin, nil
}

// FetchPinnedRoot connects to a plane for the first time, trusting only the pin (hash) of its root key. The plane's
// certificate chain must include the pinned root, verify against it, and be valid for the URL's host. FetchPinnedRoot
// returns the root certificate as PEM, for later connections.
func FetchPinnedRoot(ctx context.Context, plane, pin string) (rootsPEM string, err error) {
	return FetchPinnedRootVia(ctx, plane, pin, proxy.FromEnv(os.Getenv))
}

// FetchPinnedRootVia is like FetchPinnedRoot, but ignores HTTPS_PROXY and NO_PROXY and uses the given setting.
func FetchPinnedRootVia(ctx context.Context, plane, pin string, via proxy.Setting) (rootsPEM string, err error) {
	rootsPEM, err = fetchPinnedRoot(ctx, plane, pin, via, userALPN)
	if f := fault.Of(err); f == nil || f.Code != "plane_pin_mismatch" {
		return rootsPEM, err
	}
	// A plane with --tls-cert presents the certificate of its own CA only on request.
	own, ownErr := fetchPinnedRoot(ctx, plane, pin, via, slices.Concat(userALPN, []string{cahint.Any}))
	if ownErr != nil {
		return "", err
	}
	return own, nil
}

func fetchPinnedRoot(ctx context.Context, plane, pin string, via proxy.Setting, protocols []string) (rootsPEM string, err error) {
	plane, err = wire.NormalizePlaneURL(plane)
	if err != nil {
		return "", fault.Usagef("%s", err)
	}

	want, err := ParsePin(pin)
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, dialer.LookupTimeout+2*connectTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, plane+wire.PathHealthz, nil)
	if err != nil {
		return "", err
	}

	var root atomic.Pointer[x509.Certificate]
	t := via.ConfigureTransport(&http.Transport{
		DialContext:            dialer.FromContextOr(&net.Dialer{Timeout: connectTimeout}),
		TLSHandshakeTimeout:    connectTimeout,
		MaxResponseHeaderBytes: 64 << 10,
		DisableKeepAlives:      true,
		TLSClientConfig: &tls.Config{
			MinVersion: tls.VersionTLS13,
			NextProtos: protocols,
			// Skip the default verification. VerifyConnection checks the chain against the pinned root instead.
			InsecureSkipVerify: true,
			VerifyConnection: func(cs tls.ConnectionState) error {
				found, err := verifyPinnedRoot(cs.PeerCertificates, want, req.URL.Hostname())
				root.Store(found)
				return err
			},
		},
	}, "")
	defer t.CloseIdleConnections()

	resp, err := t.RoundTrip(req) // only the TLS handshake matters; the HTTP status is ignored
	if err != nil {
		if f, ok := errors.AsType[*fault.Error](err); ok {
			return "", f
		}
		return "", fault.New(fault.Unreachable, codeUnreachable, "cannot reach the plane %s: %w", plane, cmp.Or(proxy.AsProxyError(err), err))
	}

	resp.Body.Close()
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Load().Raw})), nil
}

// verifyPinnedRoot searches the chain for the pinned root certificate, and verifies the chain against that root alone.
func verifyPinnedRoot(chain []*x509.Certificate, want [sha256.Size]byte, host string) (*x509.Certificate, error) {
	if len(chain) == 0 {
		return nil, errors.New("the plane presented no certificate")
	}

	var root *x509.Certificate
	for _, c := range chain[1:] {
		sum := sha256.Sum256(c.RawSubjectPublicKeyInfo)
		if subtle.ConstantTimeCompare(sum[:], want[:]) == 1 && c.IsCA {
			root = c
		}
	}

	if root == nil {
		hint := "this may be a different server; compare the pin with the output of planed init\n" + NewInvitationHint
		if !planecert.HasPlaneIssuerName(chain[0]) {
			hint = foreignIssuerHint(chain[0]) + "; otherwise " + hint
		}

		last := sha256.Sum256(chain[len(chain)-1].RawSubjectPublicKeyInfo)
		return nil, fault.New(fault.Refused, "plane_pin_mismatch",
			"the plane does not present the pinned root: expected sha256:%x, got sha256:%x", want, last).
			WithHint("%s", hint)
	}

	roots := x509.NewCertPool()
	roots.AddCert(root)
	if err := planecert.Verify(chain, host, roots, time.Now()); err != nil {
		return nil, fmt.Errorf("cannot verify the plane's certificate: %w", err)
	}

	return root, nil
}

// ParseSingleRoot parses PEM data that must contain exactly one root certificate. It returns only the PEM block,
// without any other text. A wire.MaterialStatement contains the certificate in this form.
func ParseSingleRoot(b []byte) (string, error) {
	block, rest := pem.Decode(b)
	if block == nil || block.Type != "CERTIFICATE" {
		return "", fault.Usagef("the file contains no PEM certificate")
	}

	if more, _ := pem.Decode(rest); more != nil {
		return "", fault.Usagef("the file contains more than one certificate")
	}

	c, err := x509.ParseCertificate(block.Bytes)
	if err != nil || !c.IsCA {
		return "", fault.Usagef("the certificate in the file is not a CA certificate")
	}

	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})), nil
}

// HasRoot reports whether `roots` contains the certificate `one`. Both arguments are PEM-encoded.
func HasRoot(roots, one string) bool {
	want, _ := pem.Decode([]byte(one))
	if want == nil {
		return false
	}

	for rest := []byte(roots); ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return false
		}
		if subtle.ConstantTimeCompare(block.Bytes, want.Bytes) == 1 {
			return true
		}
	}
}

// NewInvitationHint is for a server with an unknown key. That server may be an impostor, so the invitation must come from a person.
const NewInvitationHint = "only if your administrator confirms that the server's keys were replaced, get a new invitation from them, and run: fleet login --invite-file FILE"
