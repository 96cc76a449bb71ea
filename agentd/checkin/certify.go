package checkin

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
)

// trustedListenerURL returns the URL to use for mutual TLS. Normally this is `named`, the URL that came with the
// certificate. But if its host matches no entry in `planes`, trustedListenerURL substitutes the host of planes[0] and
// keeps the port. This stops a compromised plane from redirecting the machine to another host (R27). `planes`
// holds the addresses that a person confirmed in an install or a signed statement; nil entries are ignored.
func trustedListenerURL(named string, planes ...*credential.PlaneConfig) string {
	host, port := wire.URLHostname(planes[0].URL), "443"
	if to, err := url.Parse(named); err == nil {
		if _, err := strconv.ParseUint(to.Port(), 10, 16); err == nil {
			port = to.Port()
		}
		for _, p := range planes {
			if p != nil && strings.EqualFold(wire.URLHostname(p.URL), to.Hostname()) {
				host = to.Hostname()
			}
		}
	}

	at := "https://" + net.JoinHostPort(host, port)
	if normal, err := wire.NormalizePlaneURL(at); err == nil {
		return normal
	}

	return at
}

// stageAndTestKey creates a key (or reuses the staged one), gets a certificate for it, and tests the connection before
// any check-in relies on the key.
func (l *Loop) stageAndTestKey(ctx context.Context, through PlaneClient, request time.Time) (moved bool, err error) {
	r := l.MutualTLS
	h, err := r.Certs.EnsureStagedKey(request)
	if err != nil {
		return false, err
	}

	if h.TLSCert == nil || l.needsRenewal(h) {
		if err := l.obtainCertificate(ctx, through, h); err != nil {
			return false, err
		}
		if h = r.Certs.StagedKey(); h == nil || h.TLSCert == nil {
			return false, nil
		}
	}

	p, gate := l.Credentials.PlaneAndGate()
	if p == nil {
		return false, nil
	}

	at := trustedListenerURL(h.MTLSListenerURL, p, l.Credentials.PreviousPlane())
	c, err := r.Dial(*p, gate, at, func() *tls.Certificate { return h.TLSCert })
	if err != nil {
		return false, err
	}
	defer c.Close()

	if err := c.CheckConnection(ctx); err != nil {
		// Use %s, not %w: a wrapped plane.ClockError would raise the clock_skew blocker. That would be wrong, because
		// check-ins do not use this certificate yet and still work.
		err = fmt.Errorf("cannot use the client certificate at %s: %s", at, err)
		l.setCertificateProblem(err.Error())
		return false, err
	}

	l.setCertificateProblem("")
	r.Certs.MarkStagedKeyWorking(h)
	return true, nil
}

// needsRenewal reports whether h needs another certificate.
func (l *Loop) needsRenewal(h *certificate.KeyPair) bool {
	p, _ := l.Credentials.PlaneAndGate()
	return p != nil && l.MutualTLS.Certs.NeedsRenewal(h, l.planeOrLocalTime(), p.URL)
}

// renewCurrentOrEarlier requests a certificate for the key in use, even if the existing certificate is still valid. It tries
// the machine's earlier keys instead if no key is in use, or if the plane has refused both that key and the
// bearer token. This helps when the plane was restored from an older backup.
func (l *Loop) renewCurrentOrEarlier(ctx context.Context, client PlaneClient) (moved bool, err error) {
	r := l.MutualTLS
	l.mu.Lock()
	earlier := r.renewEarlierKey
	r.renewEarlierKey = false
	l.mu.Unlock()

	keys := []*certificate.KeyPair{r.Certs.KeyToPresent()}
	if keys[0] == nil || earlier {
		keys = r.Certs.EarlierKeys()
	}

	for _, h := range keys {
		if moved, err = l.renewCertificateFor(ctx, client, h); err == nil {
			break
		}
	}

	return moved, err
}

func (l *Loop) renewCertificateFor(ctx context.Context, client PlaneClient, h *certificate.KeyPair) (moved bool, err error) {
	r := l.MutualTLS
	usable, url := r.Certs.HasUsableCertificate(h, l.planeOrLocalTime()), h.MTLSListenerURL
	if err := l.obtainCertificate(ctx, client, h); err != nil {
		return false, err
	}

	if n := r.Certs.StagedKey(); n.HasSameKey(h) {
		r.Certs.MarkStagedKeyWorking(n)
	}

	l.mu.Lock()
	r.mustRenew, r.certRequestRefused = false, false
	l.mu.Unlock()

	l.Log.Info("certificate renewed")
	n := r.Certs.KeyToPresent()
	if n == nil {
		return false, nil
	}
	return !usable || n.MTLSListenerURL != url, nil
}

var errNoCertifier = errors.New("this client does not support certificate requests")

// obtainCertificate requests a certificate for h and stores it.
func (l *Loop) obtainCertificate(ctx context.Context, through PlaneClient, h *certificate.KeyPair) error {
	p, _ := l.Credentials.PlaneAndGate()
	cred, ok := l.Credentials.CredentialToPresent()
	if p == nil || !ok {
		return nil
	}
	return l.obtainCertificateAt(ctx, through, cred, h, p.URL)
}

// obtainCertificateAt requests a certificate for h and stores it. `at` is the issuing plane's URL, which may be a new one
// that the machine is still testing.
func (l *Loop) obtainCertificateAt(ctx context.Context, through PlaneClient, cred credential.Credential, h *certificate.KeyPair, at string) error {
	r := l.MutualTLS
	via, ok := through.(Certifier)
	if !ok {
		return errNoCertifier
	}

	csr, err := h.CertificateRequest()
	if err != nil {
		return err
	}

	l.mu.Lock()
	unreachable := r.listenerUnreachable
	l.mu.Unlock()

	began := time.Now()
	a, err := via.RequestCertificate(ctx, cred, wire.CertificateRequest{CSR: csr, MTLSUnreachable: unreachable})
	if no, ok := errors.AsType[*plane.Refusal](err); ok {
		// A conflict means that the key was replaced, or that a restored plane has no listener for mutual TLS.
		conflict := no.HTTPStatus == http.StatusConflict
		switch {
		case isCredentialRefusal(err), conflict && h.HasSameKey(r.Certs.CurrentKey()):
			// The plane refused either the key or the bearer token. The next check-in uses the same token, and so shows
			// which of the two was refused. If the plane refuses that check-in too, the machine tries its other
			// credentials.
			l.mu.Lock()
			r.certRequestRefused = true
			l.mu.Unlock()
			l.CheckInSoon()
		case no.HTTPStatus == 409 && h.HasSameKey(r.Certs.StagedKey()):
			return errors.Join(err, r.Certs.RetireStagedKey()) // the plane has already replaced this key
		}
	}
	if err != nil {
		return err
	}

	if _, err = r.Certs.SaveCertificate(h, *a, at); err != nil {
		return err
	}

	// Refresh the clock offset. With a stale offset, the machine could consider the new certificate expired and
	// stop sending check-ins.
	l.mu.Lock()
	l.recordClockOffset(a.IssuedAt, l.Now(), time.Since(began))
	r.bearerSwitchOffer = nil
	if unreachable && !a.BearerSwitchRequestedAt.IsZero() {
		r.bearerSwitchOffer = &bearerSwitchOffer{h, a.TokenGeneration, a.BearerSwitchRequestedAt}
	}
	l.mu.Unlock()

	p, _ := l.Credentials.PlaneAndGate()
	used := trustedListenerURL(a.MTLSURL, &credential.PlaneConfig{URL: at}, p, l.Credentials.PreviousPlane())
	if !strings.EqualFold(wire.URLHostname(used), wire.URLHostname(a.MTLSURL)) {
		l.Log.Warn("the host in the mutual TLS URL is not a known host of the plane; using the host of the plane's main URL instead", "used", used)
	}

	return nil
}
