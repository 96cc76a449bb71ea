package machine

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// View returns what the API shows about the machine.
func (r *Row) View(p Policy, e Epoch, now time.Time) wire.Machine {
	p = p.WithOwnInterval(r.Reported.OwnInterval)
	m := wire.Machine{
		Schema:    wire.SchemaMachine,
		ID:        r.ID,
		Name:      r.Name,
		Owner:     r.Owner,
		Labels:    r.Labels,
		LastCheck: wire.TimeOrNil(r.LastCheckIn),
		IntervalS: p.CurrentInterval().Seconds(),
		Credential: wire.MachineCredential{
			Kind:         wire.KindBearer,
			Generation:   r.Credential.Generation,
			NextPending:  !r.Credential.StagedSecret.IsZero(),
			IssuedAt:     wire.TimeOrNil(r.CredentialIssuedAt),
			NextStagedAt: wire.TimeOrNil(r.CredentialStagedAt),
			BehindAt:     wire.TimeOrNil(r.StaleSecretSeenAt),
			BarredAt:     wire.TimeOrNil(r.BarredBearerSeenAt),
		},
		Agent:  r.Reported.MachineAgent,
		Orders: wire.MachineOrders{Waiting: r.WaitingOrders, Running: r.ClaimedOrders},
		Requests: wire.MachineRequests{Logs: wire.TimeOrNil(r.PendingRequests.LogsRequestedAt),
			Rotate:           wire.TimeOrNil(r.PendingRequests.RotateRequestedAt),
			ProbeRequestedAt: wire.TimeOrNil(r.PendingRequests.ProbeRequestedAt)},
		Capacity: r.Reported.Capacity,
		Facts:    r.Reported.Facts,
		Releases: r.Reported.Releases,
		Replaced: r.Replaced,
	}

	if r.Credential.MTLS.Enabled {
		m.Credential.Kind, m.Credential.ExpiresAt = wire.KindMTLS, wire.TimeOrNil(r.CertExpiresAt)
	}
	if to := CredentialKindName(r.Credential.MTLS.RequestedKind); to != "" && m.Requests.Rotate != nil {
		m.Requests.RotateToKind = &to
	}

	m.Admission = r.AdvanceAdmission.view(now)
	if m.Labels == nil {
		m.Labels = map[string]string{}
	}

	if m.LastCheck != nil {
		age := max(0, now.Sub(r.LastCheckIn).Round(time.Millisecond).Seconds())
		m.LastCheckAgeS = &age
	}

	var absentSince time.Time
	m.Presence, absentSince = p.Presence(r.LastCheckIn, now, e)
	state := r.Traits().State(m.Presence)
	m.Lifecycle = r.lifecycleView(state.Lifecycle, absentSince)
	m.Readiness = wire.MachineReadiness{State: state.Readiness, Blockers: r.applicableBlockers(m.Presence), At: wire.TimeOrNil(r.Reported.ProbedAt)}
	m.CloneSuspected, m.Accepting = state.CloneSuspected, state.AcceptsWork
	return m
}

func (r *Row) lifecycleView(state string, absentSince time.Time) wire.MachineLifecycle {
	l := wire.MachineLifecycle{State: state}
	if state == wire.LifecycleNever {
		return l
	}

	l.LastSaidState, l.Since = new(r.Reported.SaidLifecycle), wire.TimeOrNil(r.Reported.LifecycleSince)
	switch {
	case state == wire.LifecycleStopped && r.Reported.StopReason != "":
		l.Reason = new(r.Reported.StopReason)
	case state == wire.LifecycleUnknown:
		l.Since = wire.TimeOrNil(absentSince)
	}

	return l
}
