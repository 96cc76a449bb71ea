package checkin

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
)

// Certifier requests a client certificate. It authenticates with a bearer token.
type Certifier interface {
	RequestCertificate(ctx context.Context, cred credential.Credential, req wire.CertificateRequest) (*wire.CertificateAnswer, error)
}

// MutualTLSClient is a client that presents a client certificate.
type MutualTLSClient interface {
	PlaneClient
	Certifier
	// CheckConnection tests the connection. It changes nothing on the plane.
	CheckConnection(ctx context.Context) error
}

// MutualTLS is the part of the loop that uses client certificates. Package
// certificate explains how a machine gets a key and a certificate, and how it goes
// back to a bearer token.
//
// A check-in presents the client certificate if the machine has a usable one. If the plane refuses it, the machine
// tries the next key, the current key and the bearer token in turn. The plane always accepts one of these
// three, even if an answer was lost. An expired certificate is not presented. Renewing it needs the disk, so
// the worker does that.
type MutualTLS struct {
	Certs *certificate.Store
	// Dial makes a client for the listener at url. With each request, the client presents the
	// certificate that source() returns.
	Dial func(p credential.PlaneConfig, gate *wire.CredentialGate, url string, source func() *tls.Certificate) (MutualTLSClient, error)

	certToPresent atomic.Pointer[tls.Certificate] // the certificate that the next request presents

	// Only Run's goroutine uses these fields.
	nextAuthChoice      authChoice // the key or token to use in the next check-in
	consecutiveRefusals int        // number of refused check-ins in a row
	unansweredCount     int        // check-ins in a row that got no answer
	client              MutualTLSClient
	listenerURL         string

	// Guarded by the loop's mu.
	acceptedAuth        *checkInAuth       // what the last accepted check-in presented; nil after a refusal
	mustRenew           bool               // request a new certificate, even if the current one is valid
	renewEarlierKey     bool               // when renewing, use an earlier key instead of the current one
	listenerUnreachable bool               // the last two or more check-ins got no answer from the listener
	bearerSwitchOffer   *bearerSwitchOffer // set by the last renewal
	certRequestRefused  bool               // the plane refused the last certificate request
	switchingToBearer   bool               // present the next-generation bearer token
	sharedClient        MutualTLSClient
	certificateProblem  string // why the machine cannot use its certificate
}

// CertificateProblem returns the reason why the machine cannot use its client certificate, or "" if it can.
func (l *Loop) CertificateProblem() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.MutualTLS == nil {
		return ""
	}
	return l.MutualTLS.certificateProblem
}

// setCertificateProblem sets the result of CertificateProblem, and calls l.OnBlockerChange if the value is new.
func (l *Loop) setCertificateProblem(problem string) {
	l.mu.Lock()
	changed := l.MutualTLS.certificateProblem != problem
	l.MutualTLS.certificateProblem = problem
	l.mu.Unlock()
	if changed && l.OnBlockerChange != nil {
		l.OnBlockerChange()
	}
}

// authChoice selects the key or token that the next check-in presents. After a lost answer, the machine does not
// know which of them the plane accepts, so it tries each in turn.
type authChoice int

const (
	newest authChoice = iota // the newest credential that has worked; this is the default until the plane refuses a check-in
	nextKey
	currentKey
	bearerToken
)

func (l *Loop) authChoiceOf(a checkInAuth) authChoice {
	switch {
	case a.keyPair == nil:
		return bearerToken
	case a.keyPair.HasSameKey(l.MutualTLS.Certs.StagedKey()):
		return nextKey
	default:
		return currentKey
	}
}

// keyPairToPresent returns the key and certificate for the next check-in, or nil if the check-in presents the bearer
// token.
func (t *MutualTLS) keyPairToPresent() *certificate.KeyPair {
	switch next := t.Certs.StagedKey(); {
	case t.nextAuthChoice == newest:
		return t.Certs.KeyToPresent()
	case t.nextAuthChoice == nextKey && next != nil && next.TLSCert != nil:
		return next
	case t.nextAuthChoice <= currentKey:
		return t.Certs.CurrentKey()
	default:
		return nil
	}
}

// checkInAuth is what a check-in authenticates with: a client certificate or, if cert is nil,
// the bearer token in cred.
type checkInAuth struct {
	bearer  credential.Credential
	keyPair *certificate.KeyPair
}

// rotationRequestedAt returns the timestamp of the rotation request that led to this key or token, or zero if no rotation
// was requested.
func (a checkInAuth) rotationRequestedAt() time.Time {
	if a.keyPair != nil {
		return a.keyPair.RotationRequestedAt
	}
	return a.bearer.RotationRequestedAt
}

// planeOrLocalTime returns the time on the plane's clock. If the clock offset is not known yet, it returns this
// machine's time.
func (l *Loop) planeOrLocalTime() time.Time {
	if now, known := l.PlaneNow(); known {
		return now
	}
	return l.Now()
}

// chooseAuth returns the certificate or token for the next check-in. It returns false if the machine must first get a
// new certificate.
func (l *Loop) chooseAuth(cred credential.Credential) (checkInAuth, bool) {
	r := l.MutualTLS
	if r == nil {
		return checkInAuth{bearer: cred}, true
	}

	h := r.keyPairToPresent()
	l.mu.Lock()
	defer l.mu.Unlock()

	if r.switchingToBearer || r.certRequestRefused || h == nil {
		return checkInAuth{bearer: cred}, true
	}

	offset := time.Duration(0)
	if l.clockOffset != nil {
		offset = *l.clockOffset
	}
	if r.Certs.HasUsableCertificate(h, l.Now().Add(offset)) {
		return checkInAuth{bearer: cred, keyPair: h}, true
	}

	r.mustRenew, r.acceptedAuth = true, nil
	return checkInAuth{}, false
}

// clientFor returns a client that presents the given certificate or bearer token.
func (l *Loop) clientFor(a checkInAuth) (PlaneClient, error) {
	if a.keyPair == nil {
		l.lastCheckInURL = l.planeURL
		return l.bearerClient, nil
	}

	r := l.MutualTLS
	p, gate := l.Credentials.PlaneAndGate()
	if p == nil {
		return nil, errors.New("the data directory no longer contains the plane's URL")
	}

	l.lastCheckInURL = trustedListenerURL(a.keyPair.MTLSListenerURL, p, l.Credentials.PreviousPlane())
	r.certToPresent.Store(a.keyPair.TLSCert)
	if r.client == nil || r.listenerURL != l.lastCheckInURL {
		r.close()
		c, err := r.Dial(*p, gate, l.lastCheckInURL, r.certToPresent.Load)
		if err != nil {
			return nil, err
		}
		r.client, r.listenerURL = c, l.lastCheckInURL
	}

	l.mu.Lock()
	r.sharedClient = r.client
	l.mu.Unlock()
	return r.client, nil
}

func (t *MutualTLS) close() {
	if t != nil && t.client != nil {
		t.client.Close()
		t.client = nil
	}
}

// acceptedKeyPair returns the certificate that the last accepted check-in presented, or nil.
func (l *Loop) acceptedKeyPair() *certificate.KeyPair {
	if l.MutualTLS == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if by := l.MutualTLS.acceptedAuth; by != nil && by.keyPair != nil && by.keyPair.TLSCert != nil {
		return by.keyPair
	}
	return nil
}

// recordAcceptedAuth records that the plane accepted a check-in with the given certificate or bearer token. `generation` is
// the bearer token's current generation, according to the plane.
func (l *Loop) recordAcceptedAuth(a checkInAuth, generation int64, now time.Time) {
	if a.keyPair == nil {
		l.Credentials.MarkAccepted(a.bearer, now)
	} else {
		l.Credentials.MarkCertificateAccepted(a.bearer.MachineID, generation, a.keyPair.KeyID(), now)
	}

	r := l.MutualTLS
	if r == nil {
		return
	}

	r.nextAuthChoice, r.consecutiveRefusals, r.unansweredCount = newest, 0, 0
	l.mu.Lock()
	defer l.mu.Unlock()

	r.acceptedAuth = &a
	r.listenerUnreachable = false
	r.switchingToBearer, r.certRequestRefused = false, false
	if a.keyPair == nil {
		r.mustRenew = false
	}
}

// advanceAuthChoice records that the plane refused the given certificate or bearer token, and selects the
// next candidate. It returns true if the next check-in should follow at once instead of after an
// interval. The usual cause of a refusal is a lost answer, and then the next candidate works.
func (l *Loop) advanceAuthChoice(a checkInAuth) (soon bool) {
	r := l.MutualTLS
	if r == nil {
		return false
	}
	if r.Certs.KeyToPresent() == nil && len(r.Certs.EarlierKeys()) == 0 {
		return false
	}

	if r.nextAuthChoice = l.authChoiceOf(a) + 1; r.nextAuthChoice > bearerToken {
		r.nextAuthChoice = nextKey
	}

	r.consecutiveRefusals++
	l.mu.Lock()
	defer l.mu.Unlock()

	r.acceptedAuth, r.switchingToBearer, r.certRequestRefused = nil, false, false
	// A plane restored from an older backup may know only one of this machine's earlier keys. If the plane has
	// refused all current credentials, request a certificate for an earlier key.
	hasOnlyEarlierKeysLeft := func() bool {
		if r.Certs.KeyToPresent() == nil {
			return true
		}
		return r.consecutiveRefusals > 2 && len(r.Certs.EarlierKeys()) > 0
	}
	if a.keyPair == nil && hasOnlyEarlierKeysLeft() {
		r.mustRenew, r.renewEarlierKey = true, true
	}

	return r.consecutiveRefusals <= 2
}

// revertToCertificate records that a check-in with the bearer token got no answer. The plane may still have received that
// check-in, in which case it no longer accepts the client certificate. To find out, the machine presents the certificate
// in the next check-in.
func (l *Loop) revertToCertificate() {
	if l.MutualTLS == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.MutualTLS.switchingToBearer, l.MutualTLS.certRequestRefused = false, false
}

// maxUnansweredPerRenewal is the most unanswered check-ins between two renewals.
const maxUnansweredPerRenewal = 16

// handleMTLSFailure is called after a failed check-in that presented a certificate. It returns the
// time until the next check-in.
func (l *Loop) handleMTLSFailure(a checkInAuth, err error, now time.Time) time.Duration {
	r := l.MutualTLS
	refusal, isRefusal := errors.AsType[*plane.Refusal](err)
	switch {
	case isRefusal && (refusal.Code == wire.CodeUnauthorized || refusal.Code == wire.CodeBehind):
		if refusal.Code == wire.CodeUnauthorized && l.recordUnauthorized() {
			return l.handleCheckInFailure(a.bearer, err, now)
		}
		l.firstRevokedAnswerAt = time.Time{}
		r.Certs.MarkConnectionFailed(a.keyPair, false)
		if l.advanceAuthChoice(a) {
			return l.pacer.minInterval
		}
		return l.pacer.delayAfterRefusal()
	case isRefusal:
		return l.handleCheckInFailure(a.bearer, err, now)
	case isHandshakeRefusal(err): // the certificate has expired, or the plane does not know it
		r.Certs.MarkConnectionFailed(a.keyPair, true)
		l.mu.Lock()
		r.acceptedAuth = nil
		l.mu.Unlock()
		l.renewSoon()
		return l.pacer.delayAfterFailure()
	}

	r.Certs.MarkConnectionFailed(a.keyPair, false)
	r.nextAuthChoice = newest

	// The listener may have moved, or a firewall may block it. Request a certificate, because that tells the plane, and the answer
	// includes the current URL and any request to switch to a bearer token. Back off, since this does not help if it is merely down.
	r.unansweredCount++
	isPowerOfTwo := r.unansweredCount&(r.unansweredCount-1) == 0
	backoffElapsed := isPowerOfTwo || r.unansweredCount%maxUnansweredPerRenewal == 0
	if r.unansweredCount > 1 && backoffElapsed {
		l.mu.Lock()
		r.listenerUnreachable = true
		l.mu.Unlock()
		l.renewSoon()
	}

	return l.pacer.delayAfterFailure()
}

// isHandshakeRefusal reports whether the server ended the TLS handshake. Package crypto/tls does not
// export the type of the server's alert, but it returns the alert in a net.OpError whose Op is
// "remote error".
func isHandshakeRefusal(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}

// renewSoon makes the worker request another certificate.
func (l *Loop) renewSoon() {
	l.mu.Lock()
	l.MutualTLS.mustRenew = true
	l.mu.Unlock()
	trySignal(l.wakeWorker)
}

// rotateOrRenewCredential is called by the worker. It continues a rotation after an accepted check-in,
// and requests a certificate after a refusal.
func (l *Loop) rotateOrRenewCredential(ctx context.Context, client PlaneClient, req wire.Requests) (moved bool, err error) {
	r := l.MutualTLS
	if r == nil {
		return l.Credentials.AdvanceRotation(ctx, client, req.RotateRequestedAt)
	}

	l.mu.Lock()
	by, renew, mutual := r.acceptedAuth, r.mustRenew, r.sharedClient
	if r.listenerUnreachable {
		mutual = nil // a rotation that waits for the listener must not hold back the renewal
	}
	l.mu.Unlock()

	switch {
	case by != nil && by.keyPair == nil:
		return l.rotateAfterBearerCheckIn(ctx, client, req)
	case by != nil && mutual != nil:
		if moved, err = l.rotateAfterMTLSCheckIn(ctx, client, mutual, by.keyPair, req); err != nil || moved || !renew {
			return moved, err
		}
	case !renew:
		return false, nil
	}

	if moved, err = l.renewCurrentOrEarlier(ctx, client); err != nil {
		return moved, err
	}

	switched, err := l.switchToBearerIfOffered(ctx, client)
	return moved || switched, err
}

// rotateAfterBearerCheckIn runs after the plane has accepted a check-in with the bearer token. Any mutual TLS key is invalid
// from then on, so rotateAfterBearerCheckIn retires it. If a person asked for mutual TLS, rotateAfterBearerCheckIn creates
// a new key.
func (l *Loop) rotateAfterBearerCheckIn(ctx context.Context, client PlaneClient, req wire.Requests) (moved bool, err error) {
	certs := l.MutualTLS.Certs
	wantsMTLS := req.RotateRequestedAt != nil && req.RotateToKind == wire.KindMTLS
	if !wantsMTLS {
		l.setCertificateProblem("")
	}

	if h := certs.StagedKey(); h != nil && !wantsMTLS {
		if err := certs.RetireStagedKey(); err != nil {
			return false, err
		}
	}

	if certs.CurrentKey() != nil {
		l.Log.Info("the machine now uses its bearer token instead of a certificate")
		if err := certs.RetireCurrent(); err != nil {
			return false, err
		}
	}

	if !wantsMTLS {
		return l.Credentials.AdvanceRotation(ctx, client, req.RotateRequestedAt)
	}
	if moved, err := l.Credentials.AdvanceRotation(ctx, client, nil); err != nil || moved {
		return moved, err
	}

	return l.stageAndTestKey(ctx, client, *req.RotateRequestedAt)
}

// rotateAfterMTLSCheckIn runs after the plane has accepted a check-in that presented a certificate. It continues any
// rotation of the key or the bearer token.
func (l *Loop) rotateAfterMTLSCheckIn(
	ctx context.Context, client, mutual PlaneClient, keyPair *certificate.KeyPair, req wire.Requests,
) (moved bool, err error) {
	certs := l.MutualTLS.Certs
	if keyPair.HasSameKey(certs.StagedKey()) {
		if err := certs.PromoteNext(); err != nil {
			return false, err
		}
		l.Log.Info("the machine now uses a new client certificate", "expires", keyPair.Expires)
	}

	if l.Credentials.IsAcceptedForDay() {
		if err := certs.CopyCurrentToLasting(); err != nil {
			return false, err
		}
	}

	isPending := req.RotateRequestedAt != nil
	if isPending && req.RotateToKind != wire.KindBearer {
		isPending = !req.RotateRequestedAt.Equal(keyPair.RotationRequestedAt) // or else this key already fulfills the request
	}
	if !isPending {
		// If a rotation of the bearer token was started earlier, complete it now.
		if moved, err = l.Credentials.AdvanceRotation(ctx, mutual, nil); err != nil {
			return false, err
		}
		if h := certs.CurrentKey(); h != nil && (moved || l.needsRenewal(h)) {
			return false, l.obtainCertificate(ctx, client, h)
		}
		return false, nil
	}

	moved, err = l.Credentials.AdvanceRotation(ctx, mutual, req.RotateRequestedAt)
	if err != nil {
		return false, err
	}

	cred, ok := l.Credentials.CredentialToPresent()
	if !ok || !cred.RotationRequestedAt.Equal(*req.RotateRequestedAt) {
		// The current bearer token was not created for this rotation request, so it cannot satisfy the request. First
		// finish the switch to that token. The next rotation then creates a token for the request.
		if h := certs.CurrentKey(); moved && h != nil {
			return false, l.obtainCertificate(ctx, client, h)
		}
		return false, nil
	}

	if req.RotateToKind == wire.KindBearer {
		if moved {
			l.mu.Lock()
			l.MutualTLS.switchingToBearer = true
			l.mu.Unlock()
		}
		return moved, nil
	}

	return l.stageAndTestKey(ctx, mutual, *req.RotateRequestedAt)
}
