package checkin

import (
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
)

// postponeUntilCertRenewed is called instead of a check-in when the machine has no valid certificate to
// present. It makes the worker request one, and the worker then triggers the check-in.
func (l *Loop) postponeUntilCertRenewed() {
	trySignal(l.wakeWorker)
	l.lastCheckInURL = l.planeURL
	now := l.Now()
	wait := l.pacer.delayAfterFailure()
	l.dueAt = now.Add(wait)
	l.recordCheckInResult(errCertificateExpired, now, wait)
}

// recordClockProblem records whether a wrong clock prevents this machine from reaching the plane. Any answer from the
// plane, even a refusal, proves that the plane's certificate is valid according to this machine's clock. A
// failed connection says nothing about the clock.
func (l *Loop) recordClockProblem(err error) {
	off, isClockError := errors.AsType[*plane.ClockError](err)
	_, isRefusal := errors.AsType[*plane.Refusal](err)
	problem := ""
	switch {
	case isClockError:
		problem = off.Error()
	case err != nil && !isRefusal:
		return
	}

	l.mu.Lock()
	changed := (l.clockProblem == "") != (problem == "")
	l.clockProblem = problem
	l.mu.Unlock()

	if changed {
		trySignal(l.wakeWorker)
	}
}

// recordUnauthorized records that the plane refused a check-in with wire.CodeUnauthorized. It reports whether an earlier
// request for the gate token revealed that this machine was deleted. A machine with an outdated gate token can learn
// of its deletion in no other way, because all its check-ins fail as unauthorized.
func (l *Loop) recordUnauthorized() (deleted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mustRefetchGateToken = true
	l.readmission.unauthorizedCheckIns++
	trySignal(l.wakeWorker)
	return l.gateFetchSawDeletion
}

// handleCheckInFailure is called after a failed check-in. It returns the time until the next check-in.
func (l *Loop) handleCheckInFailure(cred credential.Credential, err error, now time.Time) time.Duration {
	r, ok := errors.AsType[*plane.Refusal](err)
	if !ok {
		l.revertToCertificate()
		return l.pacer.delayAfterFailure()
	}

	code, machine := r.Code, r.RevokedMachineID
	if code == wire.CodeUnauthorized && l.recordUnauthorized() {
		code, machine = wire.CodeRevoked, cred.MachineID
	}

	switch {
	case code == wire.CodeRevoked && machine == cred.MachineID:
		if l.firstRevokedAnswerAt.IsZero() {
			l.firstRevokedAnswerAt = now
			l.Log.Warn("the plane reports that this machine was deleted; asking again to confirm it", "machine", cred.MachineID)
		} else if now.Sub(l.firstRevokedAnswerAt) >= l.pacer.revokedConfirmDelay() {
			l.Log.Error("this machine was deleted; no more checks until a person installs it again", "machine", cred.MachineID)
			if !l.Credentials.Status().Revoked {
				// The plane normally refuses this final check-in too. But if the deletion was reported by mistake, the
				// check-in gets through and tells people why the machine has gone silent (R11).
				l.SendFinalCheckIn(wire.ReasonRevoked)
			}

			l.recheckDeletionAt = now.Add(deletionRecheckInterval)
			l.mu.Lock()
			l.stoppedAsDeleted = true
			l.mu.Unlock()

			trySignal(l.wakeWorker)
			return noCredentialWait
		}

		// Schedule the check-in that confirms the deletion. It must come at least l.pacer.revokedConfirmDelay() after this
		// answer. The caller measures the returned wait from the start of this check-in, so add the duration of this
		// check-in. The duration is clamped, in case the clock was set during the check-in.
		return min(max(now.Sub(l.lastStartedAt), 0), l.pacer.revokedConfirmDelay()) +
			max(l.pacer.minInterval, l.pacer.revokedConfirmDelay()+l.pacer.revokedConfirmDelay()/20)
	case r.Code == wire.CodeBehind:
		l.firstRevokedAnswerAt = time.Time{}
		l.Credentials.MarkRefused(cred, r.Code)
		soon := l.advanceAuthChoice(checkInAuth{bearer: cred})
		trySignal(l.wakeWorker)
		if soon || !l.Credentials.IsNewest(cred) {
			return l.pacer.minInterval // check in again soon, because another credential is likely to work
		}
		return l.pacer.delayAfterRefusal()
	case r.Code == wire.CodeUnauthorized:
		l.firstRevokedAnswerAt = time.Time{}
		l.Credentials.MarkRefused(cred, r.Code)
		soon := l.advanceAuthChoice(checkInAuth{bearer: cred})
		trySignal(l.wakeWorker)
		if soon {
			return l.pacer.minInterval
		}
		return l.pacer.delayAfterRefusal()
	case r.RetryAfter > 0:
		return l.pacer.delayForRetryAfter(r.RetryAfter)
	}

	return l.pacer.delayAfterFailure()
}

// recordAcceptedAnswer records the clock offset and the open requests (R16) from the plane's answer.
func (l *Loop) recordAcceptedAnswer(a *wire.CheckAnswer, now time.Time, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastAcceptedAt, l.elapsedAtLastAccept = now, l.Clock.Elapsed()
	l.recordClockOffset(a.PlaneTime, now, took)
	l.openPlaneRequests = a.Requests
}

// recordClockOffset records the offset to the plane's clock. `at` is the plane's time in its answer, `now`
// is when the answer arrived, and `took` is how long the request took. The caller holds mu.
func (l *Loop) recordClockOffset(at, now time.Time, took time.Duration) {
	if at.IsZero() {
		return
	}

	// The plane read its clock half a round trip ago. The round trip is measured on the monotonic
	// clock, which cannot be set.
	off := at.Sub(now.Add(-took / 2))
	l.clockOffset = &off
	l.lastPlaneTime, l.elapsedAtPlaneTime = at.Add(took/2), l.Clock.Elapsed()

	moved, elapsed := off-l.lastNotifiedOffset, l.Clock.Elapsed()
	if l.OnClockOffsetChange == nil || moved.Abs() <= skewThreshold {
		return
	}

	// Rate-limit the OnClockOffsetChange callback to one call per minSkewInterval. A skipped call leaves lastNotifiedOffset
	// unchanged, so the next check-in tries again.
	since := elapsed - l.elapsedAtOffsetNotice
	notifiedRecently := l.lastNotifiedOffset != 0 && since >= 0 && since < minSkewInterval
	if l.clockWasSet || !notifiedRecently {
		l.lastNotifiedOffset, l.elapsedAtOffsetNotice, l.clockWasSet = off, elapsed, false
		l.OnClockOffsetChange()
	}
}

// recordCheckInResult records the result of a check-in, and logs it if it differs from the previous result.
func (l *Loop) recordCheckInResult(err error, now time.Time, wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	message := ""
	if err != nil {
		message = err.Error()
	}

	first := l.lastResult.At.IsZero()
	changed := message != l.lastResult.Error
	l.elapsedAtLastCheckIn = l.Clock.Elapsed()
	l.lastResult = wire.LastCheckIn{At: wire.Time{Time: now}, OK: err == nil, Error: message,
		NextInS: wait.Seconds(), IntervalS: l.pacer.interval.Seconds(), URL: l.lastCheckInURL}

	switch {
	case err != nil && changed:
		l.Log.Warn("check failed", "error", message)
	case err == nil && (changed || first):
		l.Log.Info("check succeeded", "interval", l.pacer.interval)
		if l.pacer.labMinInterval > 0 {
			l.Log.Warn("the plane has lowered the minimum time between checks; this setting is meant for test labs only", "floor", l.pacer.minInterval)
		}
	}
}

// isRevokedError reports whether err, or any of its joined errors, says that this machine was deleted.
func isRevokedError(err error, machine string) bool {
	if many, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(many.Unwrap(), func(err error) bool { return isRevokedError(err, machine) })
	}
	r, ok := errors.AsType[*plane.Refusal](err)
	if !ok || r.Code != wire.CodeRevoked {
		return false
	}
	return machine != "" && r.RevokedMachineID == machine
}
