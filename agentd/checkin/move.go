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
	var r *plane.Refusal
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil || (errors.As(err, &r) && r.Code != "") {
		l.unansweredCount = 0
		return
	}

	l.unansweredCount++
	if n := l.unansweredCount; n == askPreviousAfter || n == 2*askPreviousAfter || n%askPreviousInterval == 0 {
		l.mustAskPrevious = true
		trySignal(l.wakeWorker)
	}
}

// advancePlane applies signed statements that change the plane's URL or trust roots. See package credential for
// details.
func (l *Loop) advancePlane(ctx context.Context, client Plane) {
	l.mu.Lock()
	f, ok := l.preferMutual(client).(credential.Fetcher)
	cred, want, seekStatement, askPrevious := l.acceptedCredential, l.wantVersions, l.mustSeekStatement, l.mustAskPrevious
	l.mustSeekStatement, l.mustAskPrevious = false, false
	l.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()

	var moved bool
	var err error
	switch {
	case askPrevious:
		moved, err = l.askPreviousPlane(ctx)
	case !ok:
		return
	case seekStatement:
		p, _ := l.Store.Plane()
		each := l.fallbackAt(p, client)
		defer each.close()
		moved, err = l.Store.SeekStatement(ctx, each, l.tryPlane)
	case l.diskForgets(): // the plane must not count on the move
		return
	default:
		moved, err = l.Store.AdvancePlane(ctx, f, cred, want, l.tryPlane)
	}
	if err != nil && ctx.Err() == nil && !seekStatement && !askPrevious {
		l.Log.Warn("cannot apply a signed statement", "error", err)
	}

	if moved {
		st := l.Store.Status()
		l.Log.Info("applied a signed statement", "plane", st.PlaneURL, "have", st.AppliedVersions)
		trySignal(l.redial)
		l.CheckInSoon()
	}
}

// askPreviousPlane requests newer signed statements from the previous plane, because the current
// plane does not answer.
func (l *Loop) askPreviousPlane(ctx context.Context) (moved bool, err error) {
	before := l.Store.PreviousPlane()
	if before == nil {
		return false, nil
	}

	// Someone else may own the previous URL by now, so do not send the gate token there. Signed statements can
	// be fetched without it.
	var bearer Plane
	if l.Store.TrustsPreviousPlane() {
		if bearer, err = l.Dial(*before, nil); err != nil {
			return false, err
		}
		defer bearer.Close()
	}

	each := l.fallbackAt(before, bearer)
	defer each.close()

	each.bearerOnlyIfRejected = true
	return l.Store.SeekStatementAtPrevious(ctx, each, l.tryPlane)
}

// likelyKeyPair returns the certificate that the plane has last accepted, or else the one that the machine would present. It
// returns nil if the machine uses its bearer token.
func (l *Loop) likelyKeyPair() *certificate.KeyPair {
	if h := l.acceptedKeyPair(); h != nil || l.MutualTLS == nil {
		return h
	}
	return l.MutualTLS.Certs.KeyToPresent()
}

// tryPlane checks that the plane at p.URL recognizes this machine. With mutual TLS, it requests a certificate;
// otherwise it requests the signed statement m. Neither request needs the gate token, which the machine sends
// only to a URL that has already worked.
func (l *Loop) tryPlane(ctx context.Context, p credential.Plane, m *wire.Material) error {
	client, err := l.Dial(p, nil)
	if err != nil {
		return err
	}
	defer client.Close()

	err = errors.New("this machine has no credential to present")
	for _, cred := range l.Store.Candidates() {
		if err = l.tryCredential(ctx, client, cred, p.URL, m); !isCredentialRefusal(err) {
			break
		}
	}

	return err
}

// isCredentialRefusal reports whether err is a plane's refusal of a credential. Other refusals, such as that of a busy
// plane or of a foreign server, are no reason to present another one.
func isCredentialRefusal(err error) bool {
	var r *plane.Refusal
	return errors.As(err, &r) && (r.Code == wire.CodeUnauthorized || r.Code == wire.CodeBehind || r.Code == wire.CodeRevoked)
}

// tryCredential makes the request of tryPlane with one credential.
func (l *Loop) tryCredential(ctx context.Context, client Plane, cred credential.Credential, url string, m *wire.Material) error {
	if h := l.acceptedKeyPair(); h != nil {
		return l.certifyAt(ctx, client, cred, h, url)
	}

	f, ok := client.(credential.Fetcher)
	if !ok {
		return errors.New("this client cannot request signed statements")
	}

	got, want, err := f.Material(ctx, cred, m.Kind, m.Version)
	// After a refused check-in, a machine with a certificate does not know which of its credentials the plane accepts.
	if h := l.likelyKeyPair(); h != nil && errors.As(err, new(*plane.Refusal)) {
		return l.certifyAt(ctx, client, cred, h, url)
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
