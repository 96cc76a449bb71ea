package machine

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// View returns what the API shows about the machine.
func (r *Row) View(p Policy, e Epoch, now time.Time) wire.Machine {
	p = p.WithOwnInterval(r.Reported.Interval)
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
			NextPending:  !r.Credential.Next.IsZero(),
			IssuedAt:     wire.TimeOrNil(r.IssuedAt),
			NextStagedAt: wire.TimeOrNil(r.StagedAt),
			BehindAt:     wire.TimeOrNil(r.BehindAt),
			BarredAt:     wire.TimeOrNil(r.BarredAt),
		},
		Agent:    r.Reported.MachineAgent,
		Orders:   wire.MachineOrders{Waiting: r.WaitingOrders, Running: r.ClaimedOrders},
		Requests: wire.MachineRequests{Logs: wire.TimeOrNil(r.Pending.Logs), Rotate: wire.TimeOrNil(r.Pending.Rotate), ProbeRequestedAt: wire.TimeOrNil(r.Pending.Probe)},
		Capacity: r.Reported.Capacity,
		Facts:    r.Reported.Facts,
		Releases: r.Reported.Releases,
	}

	if r.Credential.Keys.Enabled {
		m.Credential.Kind, m.Credential.ExpiresAt = wire.KindMTLS, wire.TimeOrNil(r.CertifiedTo)
	}
	if to := KindName(r.Credential.Keys.RequestedKind); to != "" && m.Requests.Rotate != nil {
		m.Requests.RotateToKind = &to
	}

	m.Admission = r.Advance.view(now)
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
	m.Lifecycle = r.lifecycle(state.Lifecycle, absentSince)
	m.Readiness = wire.MachineReadiness{State: state.Readiness, Blockers: r.applicableBlockers(m.Presence), At: wire.TimeOrNil(r.Reported.ProbedAt)}
	m.CloneSuspected, m.Accepting = state.CloneSuspected, state.Accepting
	return m
}

func (r *Row) lifecycle(state string, absentSince time.Time) wire.MachineLifecycle {
	l := wire.MachineLifecycle{State: state}
	if state == wire.LifecycleNever {
		return l
	}

	l.LastSaidState, l.Since = new(r.Reported.Said), wire.TimeOrNil(r.Reported.Since)
	switch {
	case state == wire.LifecycleStopped && r.Reported.Reason != "":
		l.Reason = new(r.Reported.Reason)
	case state == wire.LifecycleUnknown:
		l.Since = wire.TimeOrNil(absentSince)
	}

	return l
}
