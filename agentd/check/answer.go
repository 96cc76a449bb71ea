package check

import (
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
)

// awaitCertificate is called instead of a check-in when the machine has no valid certificate to
// present. It makes the worker request one, and the worker then triggers the check-in.
func (l *Loop) awaitCertificate() {
	poke(l.work)
	l.url = l.home
	now := l.Now()
	wait := l.pace.failed()
	l.due = now.Add(wait)
	l.report(errExpired, now, wait)
}

// noteClock records whether a wrong clock prevents this machine from reaching the plane. Any answer from the
// plane, even a refusal, proves that the plane's certificate is valid according to this machine's clock. A
// failed connection says nothing about the clock.
func (l *Loop) noteClock(err error) {
	var off *plane.ClockError
	var answered *plane.Refusal
	problem := ""
	switch {
	case errors.As(err, &off):
		problem = off.Error()
	case err != nil && !errors.As(err, &answered):
		return
	}

	l.mu.Lock()
	changed := (l.clockProblem == "") != (problem == "")
	l.clockProblem = problem
	l.mu.Unlock()

	if changed {
		poke(l.work)
	}
}

// unauthorized records that the plane refused a check-in with wire.CodeUnauthorized. It reports whether an earlier
// request for the gate token revealed that this machine was deleted. A machine with an outdated gate token can learn
// of its deletion in no other way, because all its check-ins fail as unauthorized.
func (l *Loop) unauthorized() (deleted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unauthorizedCheckIn = true
	l.readmission.refusals++
	poke(l.work)
	return l.deleted
}

// refusal is called after a failed check-in. It returns the time until the next check-in.
func (l *Loop) refusal(cred credential.Credential, err error, now time.Time) time.Duration {
	var r *plane.Refusal
	if !errors.As(err, &r) {
		l.bearerUnanswered()
		return l.pace.failed()
	}

	code, machine := r.Code, r.Machine
	if code == wire.CodeUnauthorized && l.unauthorized() {
		code, machine = wire.CodeRevoked, cred.Machine
	}

	switch {
	case code == wire.CodeRevoked && machine == cred.Machine:
		if l.revokedAt.IsZero() {
			l.revokedAt = now
			l.Log.Warn("the plane reports that this machine was deleted; asking again to confirm it", "machine", cred.Machine)
		} else if now.Sub(l.revokedAt) >= l.pace.doubt() {
			l.Log.Error("this machine was deleted; no more checks until a person installs it again", "machine", cred.Machine)
			if !l.Store.Status().Revoked {
				// The plane normally refuses this final check-in too. But if the deletion was reported by mistake, the
				// check-in gets through and tells people why the machine has gone silent (R11).
				l.Last(wire.ReasonRevoked)
			}

			l.askAgain = now.Add(deletionRecheckInterval)
			l.mu.Lock()
			l.stopped = true
			l.mu.Unlock()

			poke(l.work)
			return idleWait
		}

		// Schedule the check-in that confirms the deletion. It must come at least l.pace.doubt() after this answer. The
		// caller measures the returned wait from the start of this check-in, so add the duration of this check-in. The
		// duration is clamped, in case the clock was set during the check-in.
		return min(max(now.Sub(l.started), 0), l.pace.doubt()) + max(l.pace.floor, l.pace.doubt()+l.pace.doubt()/20)
	case r.Code == wire.CodeBehind:
		l.revokedAt = time.Time{}
		l.Store.Refused(cred, r.Code)
		soon := l.tryOther(auth{cred: cred})
		poke(l.work)
		if soon || !l.Store.Newest(cred) {
			return l.pace.floor // check in again soon, because another credential is likely to work
		}
		return l.pace.refused()
	case r.Code == wire.CodeUnauthorized:
		l.revokedAt = time.Time{}
		l.Store.Refused(cred, r.Code)
		soon := l.tryOther(auth{cred: cred})
		poke(l.work)
		if soon {
			return l.pace.floor
		}
		return l.pace.refused()
	case r.RetryAfter > 0:
		return l.pace.asked(r.RetryAfter)
	}

	return l.pace.failed()
}

// note records the clock offset and the open requests (R16) from the plane's answer.
func (l *Loop) note(a *wire.CheckAnswer, now time.Time, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastOK, l.okElapsed = now, l.Clock.Elapsed()
	l.noteOffset(a.PlaneTime, now, took)
	l.requests = a.Requests
}

// noteOffset records the offset to the plane's clock. `at` is the plane's time in its answer, `now`
// is when the answer arrived, and `took` is how long the request took. The caller holds mu.
func (l *Loop) noteOffset(at, now time.Time, took time.Duration) {
	if at.IsZero() {
		return
	}

	// The plane read its clock half a round trip ago. The round trip is measured on the monotonic
	// clock, which cannot be set.
	off := at.Sub(now.Add(-took / 2))
	l.offset = &off
	l.planeTime, l.planeElapsed = at.Add(took/2), l.Clock.Elapsed()

	moved, elapsed := off-l.reportedOffset, l.Clock.Elapsed()
	if l.Skewed == nil || moved.Abs() <= offsetMatters {
		return
	}

	// Rate-limit the Skewed callback to one call per minSkewInterval. A skipped call leaves reportedOffset unchanged,
	// so the next check-in tries again.
	if since := elapsed - l.skewedElapsed; l.reportedOffset == 0 || l.clockSet || since < 0 || since >= minSkewInterval {
		l.reportedOffset, l.skewedElapsed, l.clockSet = off, elapsed, false
		l.Skewed()
	}
}

// report records the result of a check-in, and logs it if it differs from the previous result.
func (l *Loop) report(err error, now time.Time, wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	message := ""
	if err != nil {
		message = err.Error()
	}

	first := l.last.At.IsZero()
	changed := message != l.last.Error
	l.lastElapsed = l.Clock.Elapsed()
	l.last = wire.LastCheck{At: wire.Time{Time: now}, OK: err == nil, Error: message, NextInS: wait.Seconds(), IntervalS: l.pace.interval.Seconds(), URL: l.url}

	switch {
	case err != nil && changed:
		l.Log.Warn("check failed", "error", message)
	case err == nil && (changed || first):
		l.Log.Info("check succeeded", "interval", l.pace.interval)
		if l.pace.testFloor > 0 {
			l.Log.Warn("the plane has lowered the minimum time between checks; this setting is meant for test labs only", "floor", l.pace.floor)
		}
	}
}

// revoked reports whether err, or any of its joined errors, says that this machine was deleted.
func revoked(err error, machine string) bool {
	if many, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(many.Unwrap(), func(err error) bool { return revoked(err, machine) })
	}
	var r *plane.Refusal
	return errors.As(err, &r) && r.Code == wire.CodeRevoked && machine != "" && r.Machine == machine
}
