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
		LastCheck: wire.TimeOf(r.LastCheckIn),
		IntervalS: p.CurrentInterval().Seconds(),
		Credential: wire.MachineCredential{
			Kind:        wire.KindBearer,
			Generation:  r.Credential.Generation,
			NextPending: !r.Credential.Next.IsZero(),
			IssuedAt:    wire.TimeOf(r.IssuedAt),
			StagedAt:    wire.TimeOf(r.StagedAt),
			BehindAt:    wire.TimeOf(r.BehindAt),
			BarredAt:    wire.TimeOf(r.BarredAt),
		},
		Agent:    r.Reported.MachineAgent,
		Orders:   wire.MachineOrders{Waiting: r.WaitingOrders, Running: r.ClaimedOrders},
		Requests: wire.MachineRequests{Logs: wire.TimeOf(r.Pending.Logs), Rotate: wire.TimeOf(r.Pending.Rotate), Probe: wire.TimeOf(r.Pending.Probe)},
		Capacity: r.Reported.Capacity,
		Facts:    r.Reported.Facts,
		Releases: r.Reported.Releases,
	}

	if r.Credential.Keys.Enabled {
		m.Credential.Kind, m.Credential.ExpiresAt = wire.KindMTLS, wire.TimeOf(r.CertifiedTo)
	}
	if to := KindName(r.Credential.Keys.RequestedKind); to != "" && m.Requests.Rotate != nil {
		m.Requests.RotateKind = &to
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
	m.Readiness = wire.MachineReadiness{State: state.Readiness, Blockers: r.applicableBlockers(m.Presence), At: wire.TimeOf(r.Reported.ProbedAt)}
	m.CloneSuspected, m.Accepting = state.CloneSuspected, state.Accepting
	return m
}

func (r *Row) lifecycle(state string, absentSince time.Time) wire.MachineLifecycle {
	l := wire.MachineLifecycle{State: state}
	if state == wire.LifecycleNever {
		return l
	}

	l.SaidState, l.Since = new(r.Reported.Said), wire.TimeOf(r.Reported.Since)
	switch {
	case state == wire.LifecycleStopped && r.Reported.Reason != "":
		l.Reason = new(r.Reported.Reason)
	case state == wire.LifecycleUnknown:
		l.Since = wire.TimeOf(absentSince)
	}

	return l
}
