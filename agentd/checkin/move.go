package checkin

import (
	"context"
	"errors"
	"fmt"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
)

// askPreviousAfter is the number of consecutive unanswered check-ins after which the machine looks for newer
// signed statements at the plane's previous URL. It looks again each time the count doubles, but at least once in
// askPreviousInterval check-ins, so that a long outage does not delay the return.
const (
	askPreviousAfter    = 3
	askPreviousInterval = 12
)

// countUnanswered counts check-ins that the plane did not answer. Any answer, even a refusal, resets the count.
func (l *Loop) countUnanswered(err error) {
	r, isRefusal := errors.AsType[*plane.Refusal](err)
	planeRefused := isRefusal && r.Code != ""

	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil || planeRefused {
		l.unansweredCount = 0
		return
	}

	l.unansweredCount++
	if n := l.unansweredCount; n == askPreviousAfter || n == 2*askPreviousAfter || n%askPreviousInterval == 0 {
		l.mustAskPreviousPlane = true
		trySignal(l.wakeWorker)
	}
}

// applyPlaneStatements applies signed statements that change the plane's URL or trust roots. See package credential for
// details.
func (l *Loop) applyPlaneStatements(ctx context.Context, client PlaneClient) {
	l.mu.Lock()
	f, ok := l.mtlsClientOr(client).(credential.MaterialFetcher)
	cred, want, seekStatement, askPrevious := l.acceptedCredential, l.wantSettingVersions, l.mustFetchNewerStatement, l.mustAskPreviousPlane
	l.mustFetchNewerStatement, l.mustAskPreviousPlane = false, false
	l.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, followUpTimeout)
	defer cancel()

	var moved bool
	var err error
	switch {
	case askPrevious:
		moved, err = l.applyPreviousPlaneStatement(ctx)
	case !ok:
		return
	case seekStatement:
		p, _ := l.Credentials.PlaneAndGate()
		each := l.newMultiAuthFetcher(p, client)
		defer each.close()
		moved, err = l.Credentials.ApplyNewerStatement(ctx, each, l.testNewPlane)
	case l.diskResetsOnReboot(): // the plane must not count on the move
		return
	default:
		moved, err = l.Credentials.ApplyWantedStatement(ctx, f, cred, want, l.testNewPlane)
	}
	wasSearching := seekStatement || askPrevious
	if err != nil && ctx.Err() == nil && !wasSearching {
		l.Log.Warn("cannot apply a signed statement", "error", err)
	}

	if moved {
		st := l.Credentials.Status()
		l.Log.Info("applied a signed statement", "plane", st.PlaneURL, "have", st.StatementVersions)
		trySignal(l.redial)
		l.CheckInSoon()
	}
}

// applyPreviousPlaneStatement requests newer signed statements from the previous plane, because the current
// plane does not answer.
func (l *Loop) applyPreviousPlaneStatement(ctx context.Context) (moved bool, err error) {
	before := l.Credentials.PreviousPlane()
	if before == nil {
		return false, nil
	}

	// Someone else may own the previous URL by now, so do not send the gate token there. Signed statements can
	// be fetched without it.
	var bearer PlaneClient
	if l.Credentials.TrustsPreviousPlane() {
		if bearer, err = l.Dial(*before, nil); err != nil {
			return false, err
		}
		defer bearer.Close()
	}

	each := l.newMultiAuthFetcher(before, bearer)
	defer each.close()

	each.bearerOnlyIfRejected = true
	return l.Credentials.ApplyPreviousPlaneStatement(ctx, each, l.testNewPlane)
}

// acceptedOrPresentedKey returns the certificate that the plane has last accepted, or else the one that the machine would
// present. It returns nil if the machine uses its bearer token.
func (l *Loop) acceptedOrPresentedKey() *certificate.KeyPair {
	if h := l.acceptedKeyPair(); h != nil || l.MutualTLS == nil {
		return h
	}
	return l.MutualTLS.Certs.KeyToPresent()
}

// testNewPlane checks that the plane at p.URL recognizes this machine. With mutual TLS, it requests a certificate;
// otherwise it requests the signed statement m. Neither request needs the gate token, which the machine sends
// only to a URL that has already worked.
func (l *Loop) testNewPlane(ctx context.Context, p credential.PlaneConfig, m *wire.Material) error {
	client, err := l.Dial(p, nil)
	if err != nil {
		return err
	}
	defer client.Close()

	err = errors.New("this machine has no credential to present")
	for _, cred := range l.Credentials.CredentialsToTry() {
		if err = l.testPlaneWithCredential(ctx, client, cred, p.URL, m); !isCredentialRefusal(err) {
			break
		}
	}

	return err
}

// isCredentialRefusal reports whether err is a plane's refusal of a credential. Other refusals, such as that of a busy
// plane or of a foreign server, are no reason to present another one.
func isCredentialRefusal(err error) bool {
	r, ok := errors.AsType[*plane.Refusal](err)
	if !ok {
		return false
	}
	return r.Code == wire.CodeUnauthorized || r.Code == wire.CodeBehind || r.Code == wire.CodeRevoked
}

// testPlaneWithCredential makes the request of testNewPlane with one credential.
func (l *Loop) testPlaneWithCredential(ctx context.Context, client PlaneClient, cred credential.Credential, url string, m *wire.Material) error {
	if h := l.acceptedKeyPair(); h != nil {
		return l.obtainCertificateAt(ctx, client, cred, h, url)
	}

	f, ok := client.(credential.MaterialFetcher)
	if !ok {
		return errors.New("this client cannot request signed statements")
	}

	got, want, err := f.FetchMaterial(ctx, cred, m.Kind, m.Version)
	// After a refused check-in, a machine with a certificate does not know which of its credentials the plane accepts.
	if h := l.acceptedOrPresentedKey(); h != nil && errors.As(err, new(*plane.Refusal)) {
		return l.obtainCertificateAt(ctx, client, cred, h, url)
	}

	switch {
	case err != nil:
		return err
	case got == nil:
		return fmt.Errorf("the plane at the new URL has a different signed statement (version %d)", want)
	case *got != *m:
		return errors.New("the plane at the new URL has a conflicting signed statement for this version")
	}

	return nil
}
