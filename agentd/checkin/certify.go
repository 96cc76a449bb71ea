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

// listenerURL returns the URL to use for mutual TLS. Normally this is `named`, the URL that came with the
// certificate. But if its host matches no entry in `planes`, listenerURL substitutes the host of planes[0] and
// keeps the port. This stops a compromised plane from redirecting the machine to another host (R27). `planes`
// holds the addresses that a person confirmed in an install or a signed statement; nil entries are ignored.
func listenerURL(named string, planes ...*credential.Plane) string {
	host, port := wire.HostOf(planes[0].URL), "443"
	if to, err := url.Parse(named); err == nil {
		if _, err := strconv.ParseUint(to.Port(), 10, 16); err == nil {
			port = to.Port()
		}
		for _, p := range planes {
			if p != nil && strings.EqualFold(wire.HostOf(p.URL), to.Hostname()) {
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

// stageNewKey creates a key (or reuses the staged one), gets a certificate for it, and tests the connection before
// any check-in relies on the key.
func (l *Loop) stageNewKey(ctx context.Context, through Plane, request time.Time) (moved bool, err error) {
	r := l.MutualTLS
	h, err := r.Certs.Stage(request)
	if err != nil {
		return false, err
	}

	if h.TLS == nil || l.needsRenewal(h) {
		if err := l.certify(ctx, through, h); err != nil {
			return false, err
		}
		if h = r.Certs.Next(); h == nil || h.TLS == nil {
			return false, nil
		}
	}

	p, gate := l.Store.Plane()
	if p == nil {
		return false, nil
	}

	at := listenerURL(h.ListenerURL, p, l.Store.PreviousPlane())
	c, err := r.Dial(*p, gate, at, func() *tls.Certificate { return h.TLS })
	if err != nil {
		return false, err
	}
	defer c.Close()

	if err := c.Reach(ctx); err != nil {
		// Use %s, not %w: a wrapped plane.ClockError would raise the clock_skew blocker. That would be wrong, because
		// check-ins do not use this certificate yet and still work.
		err = fmt.Errorf("cannot use the client certificate at %s: %s", at, err)
		l.setCertificateProblem(err.Error())
		return false, err
	}

	l.setCertificateProblem("")
	r.Certs.MarkTested(h)
	return true, nil
}

// needsRenewal reports whether h needs another certificate.
func (l *Loop) needsRenewal(h *certificate.KeyPair) bool {
	p, _ := l.Store.Plane()
	return p != nil && l.MutualTLS.Certs.NeedsRenewal(h, l.planeNow(), p.URL)
}

// renewNow requests a certificate for the key in use, even if the existing certificate is still valid. It tries
// the machine's earlier keys instead if no key is in use, or if the plane has refused both that key and the
// bearer token. This helps when the plane was restored from an older backup.
func (l *Loop) renewNow(ctx context.Context, client Plane) (moved bool, err error) {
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
		if moved, err = l.renewKey(ctx, client, h); err == nil {
			break
		}
	}

	return moved, err
}

func (l *Loop) renewKey(ctx context.Context, client Plane, h *certificate.KeyPair) (moved bool, err error) {
	r := l.MutualTLS
	usable, url := r.Certs.IsUsable(h, l.planeNow()), h.ListenerURL
	if err := l.certify(ctx, client, h); err != nil {
		return false, err
	}

	if n := r.Certs.Next(); n.HasSameKey(h) {
		r.Certs.MarkTested(n)
	}

	l.mu.Lock()
	r.mustRenew, r.certificateRefused = false, false
	l.mu.Unlock()

	l.Log.Info("certificate renewed")
	n := r.Certs.KeyToPresent()
	return n != nil && (!usable || n.ListenerURL != url), nil
}

var errNoCertifier = errors.New("this client does not support certificate requests")

// certify requests a certificate for h and stores it.
func (l *Loop) certify(ctx context.Context, through Plane, h *certificate.KeyPair) error {
	p, _ := l.Store.Plane()
	cred, ok := l.Store.CredentialToPresent()
	if p == nil || !ok {
		return nil
	}
	return l.certifyAt(ctx, through, cred, h, p.URL)
}

// certifyAt requests a certificate for h and stores it. `at` is the issuing plane's URL, which may be a new one
// that the machine is still testing.
func (l *Loop) certifyAt(ctx context.Context, through Plane, cred credential.Credential, h *certificate.KeyPair, at string) error {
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
	a, err := via.Certify(ctx, cred, wire.CertificateRequest{CSR: csr, MTLSUnreachable: unreachable})
	var no *plane.Refusal
	if errors.As(err, &no) {
		// A conflict means that the key was replaced, or that a restored plane has no listener for mutual TLS.
		conflict := no.Status == http.StatusConflict
		switch {
		case isCredentialRefusal(err), conflict && h.HasSameKey(r.Certs.Current()):
			// The plane refused either the key or the bearer token. The next check-in uses the same token, and so shows
			// which of the two was refused. If the plane refuses that check-in too, the machine tries its other
			// credentials.
			l.mu.Lock()
			r.certificateRefused = true
			l.mu.Unlock()
			l.CheckInSoon()
		case no.Status == 409 && h.HasSameKey(r.Certs.Next()):
			return errors.Join(err, r.Certs.AbandonNext()) // the plane has already replaced this key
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
	l.recordOffset(a.IssuedAt, l.Now(), time.Since(began))
	r.switchOffer = nil
	if unreachable && !a.SwitchRequestedAt.IsZero() {
		r.switchOffer = &switchOffer{h, a.Generation, a.SwitchRequestedAt}
	}
	l.mu.Unlock()

	p, _ := l.Store.Plane()
	if used := listenerURL(a.URL, &credential.Plane{URL: at}, p, l.Store.PreviousPlane()); !strings.EqualFold(wire.HostOf(used), wire.HostOf(a.URL)) {
		l.Log.Warn("the host in the mutual TLS URL is not a known host of the plane; using the host of the plane's main URL instead", "used", used)
	}

	return nil
}
