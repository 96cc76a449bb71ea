package checkin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
)

const (
	// refusalsBeforeReadmit is the number of unauthorized check-ins after which the machine asks for readmission. After the
	// first, it tries all its credentials, which is enough if it joined before the backup.
	refusalsBeforeReadmit = 2
	// maxReadmitDelay limits how long a restart of the plane hides the request.
	maxReadmitDelay = 10 * time.Minute
)

// Readmitter is the part of a plane client that asks for readmission.
type Readmitter interface {
	RequestReadmission(ctx context.Context, cred credential.Credential, req wire.Readmission) (planeTime time.Time, err error)
}

// readmissionBackoff paces the requests of a machine that the plane may have forgotten (R57). An accepted check-in resets it.
type readmissionBackoff struct {
	unauthorizedCheckIns int
	requestsSent         int
	dueAtElapsed         time.Duration // compared with Clock.Elapsed
}

// takeIfDue reports whether to send a request now, and if so schedules the next one.
func (r *readmissionBackoff) takeIfDue(elapsed time.Duration) bool {
	if r.unauthorizedCheckIns < refusalsBeforeReadmit || elapsed < r.dueAtElapsed {
		return false
	}
	r.dueAtElapsed = elapsed + backoff.Doubled(defaultMinInterval, r.requestsSent, maxReadmitDelay)
	r.requestsSent++
	return true
}

// askForReadmission is called by the worker. The request always names the newest credential and the current key, whichever
// the check-ins are trying, because two different requests would look like two devices.
func (l *Loop) askForReadmission(ctx context.Context, client PlaneClient) {
	via, ok := client.(Readmitter)
	p, _ := l.Credentials.PlaneAndGate()
	candidates := l.Credentials.CredentialsToTry()
	canAsk := ok && l.SignReadmission != nil
	wasAdmitted := p != nil && len(candidates) > 0
	if !canAsk || !wasAdmitted {
		return
	}
	if l.Credentials.Status().Revoked { // the machine remembers its deletion, even if the plane does not
		return
	}

	l.mu.Lock()
	isDue := !l.gateFetchSawDeletion && l.readmission.takeIfDue(l.Clock.Elapsed())
	isFirst := l.readmission.requestsSent == 1
	l.mu.Unlock()
	if !isDue {
		return
	}

	cred := slices.MaxFunc(candidates, func(a, b credential.Credential) int { return cmp.Compare(a.Generation, b.Generation) })
	req := wire.Readmission{
		MachineID: cred.MachineID, CredentialGeneration: cred.Generation, MTLSKeyDigest: l.currentKeyDigest(),
		CredentialDigest: cred.Secret.Digest().Hex(),
		ExpiresAt:        wire.NewReadmissionExpiry(l.planeOrLocalTime()),
	}

	err := l.SignReadmission(p.URL, &req)
	if err == nil {
		err = l.sendReadmission(ctx, via, cred, req)
	}

	switch {
	case !isFirst || ctx.Err() != nil:
	case err != nil:
		l.Log.Warn("cannot ask the plane to admit this machine again", "error", err)
	default:
		l.Log.Info("asking the plane to admit this machine again; if the plane was restored from a backup without this machine, " +
			"run fleet admit --again; if its credential was rotated twice since the backup, delete it and add it as a new machine")
	}
}

// sendReadmission notes the plane's time, so that the next request is valid even if the machine's clock is wrong.
func (l *Loop) sendReadmission(ctx context.Context, via Readmitter, cred credential.Credential, req wire.Readmission) error {
	began := time.Now()
	planeTime, err := via.RequestReadmission(ctx, cred, req)
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.recordClockOffset(planeTime, l.Now(), time.Since(began))
	return nil
}

// currentKeyDigest returns "" unless the machine uses mutual TLS.
func (l *Loop) currentKeyDigest() string {
	if l.MutualTLS == nil {
		return ""
	}
	if key := l.MutualTLS.Certs.CurrentKey(); key != nil {
		return key.KeyID()
	}
	return ""
}
