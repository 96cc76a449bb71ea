package checkin

import (
	"context"
	"errors"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
)

// syncGateToken continues a rotation of the gate token after an accepted check-in. After a refused check-in, it finds out
// whether an outdated gate token caused the refusal.
func (l *Loop) syncGateToken(ctx context.Context, client PlaneClient) {
	l.mu.Lock()
	f, ok := l.mtlsClientOr(client).(credential.MaterialFetcher)
	l.mu.Unlock()

	if !ok {
		return
	}

	l.mu.Lock()
	cred, want, unauthorizedCheckIn := l.acceptedCredential, l.wantGateVersion, l.mustRefetchGateToken
	l.mustRefetchGateToken = false
	l.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, followUpTimeout)
	defer cancel()

	var moved bool
	var err error

	l.mu.Lock()
	l.mustFetchNewerStatement = unauthorizedCheckIn
	l.mu.Unlock()

	if unauthorizedCheckIn {
		p, _ := l.Credentials.PlaneAndGate()
		each := l.newMultiAuthFetcher(p, client)
		defer each.close()
		moved, err = l.Credentials.RefetchGateToken(ctx, each)
		l.mu.Lock()
		l.gateFetchSawDeletion = isRevokedError(err, l.Credentials.MachineID())
		l.mu.Unlock()
	} else {
		moved, err = l.Credentials.AdvanceGateToken(ctx, f, cred, want)
	}
	if err != nil && ctx.Err() == nil && !unauthorizedCheckIn {
		l.Log.Warn("cannot switch to the gate token that the plane wants", "wanted", want, "error", err)
	}

	if moved {
		l.Log.Info("the machine now uses another version of the gate token", "version", l.Credentials.Status().GateVersion)
		trySignal(l.redial)
		if unauthorizedCheckIn {
			l.CheckInSoon()
		}
	}
}

func (l *Loop) diskResetsOnReboot() bool {
	return l.DiskResetsOnReboot != nil && l.DiskResetsOnReboot()
}

// runFollowUpWorker does the follow-up work after each check-in: anything that needs the disk or another request.
func (l *Loop) runFollowUpWorker(ctx context.Context) {
	said, problem := "", ""
	state := l.Credentials.Status()
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.wakeWorker:
		}

		l.mu.Lock()
		client, stopped, returned, requests := l.workerClient, l.stoppedAsDeleted, l.acceptedAfterDeletion, l.openPlaneRequests
		l.mu.Unlock()

		if stopped {
			if err := l.Credentials.MarkRevoked(l.Now()); err != nil {
				l.Log.Error("cannot record that this machine was deleted", "error", err)
			}
			continue
		}

		if returned {
			if err := l.Credentials.ClearRevoked(); err != nil {
				l.Log.Error("cannot record that the plane accepts this machine again", "error", err)
			} else {
				l.mu.Lock()
				l.acceptedAfterDeletion = false
				l.mu.Unlock()
				l.Log.Info("the plane accepts this machine again, although it reported earlier that the machine was deleted")
			}
		}

		if l.diskResetsOnReboot() {
			requests.RotateRequestedAt = nil
		}

		if client != nil {
			l.syncGateToken(ctx, client)
			l.applyPlaneStatements(ctx, client)
			l.askForReadmission(ctx, client)
			wctx, cancel := context.WithTimeout(ctx, followUpTimeout)
			moved, err := l.rotateOrRenewCredential(wctx, client, requests)
			cancel()
			if l.OnFollowUpDone != nil {
				l.OnFollowUpDone()
			}
			// A machine without a valid certificate makes no check-ins, so only its certificate request can reveal
			// a wrong clock.
			if errors.As(err, new(*plane.ClockError)) {
				l.recordClockProblem(err)
			}
			if err != nil && ctx.Err() == nil && err.Error() != said {
				said = err.Error()
				l.Log.Warn("cannot rotate the credential", "error", err)
			} else if err == nil {
				said = ""
			}

			if moved {
				l.Log.Info("the machine now uses a new credential")
				l.CheckInSoon()
			}
		}

		now, off := l.Credentials.Status(), l.ClockProblem()
		statusChanged := now.State != state.State || now.WriteProblem != state.WriteProblem || now.StatementRejection != state.StatementRejection
		clockChanged := (off == "") != (problem == "")
		blockersChanged := statusChanged || clockChanged
		if blockersChanged && l.OnBlockerChange != nil {
			l.OnBlockerChange()
		}
		state, problem = now, off
	}
}
