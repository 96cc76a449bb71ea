package machine

import (
	"time"

	"fleet.example/fleet/core/wire"
)

// View returns what the API shows about the machine.
func (r *Row) View(p Policy, e Epoch, now time.Time) wire.Machine {
	m := wire.Machine{
		Schema:    wire.SchemaMachine,
		ID:        r.ID,
		Name:      r.Name,
		Owner:     r.Owner,
		Labels:    r.Labels,
		LastCheck: wire.TimeOf(r.LastCheck),
		IntervalS: p.Interval.Seconds(),
		Credential: wire.MachineCredential{
			Kind:        wire.KindBearer,
			Generation:  r.Credential.Generation,
			NextPending: !r.Credential.Next.IsZero(),
			IssuedAt:    wire.TimeOf(r.IssuedAt),
			StagedAt:    wire.TimeOf(r.StagedAt),
			BehindAt:    wire.TimeOf(r.BehindAt),
			BarredAt:    wire.TimeOf(r.BarredAt),
		},
		Agent:    r.Told.MachineAgent,
		Orders:   wire.MachineOrders{Waiting: r.Waiting, Running: r.Claimed},
		Requests: wire.MachineRequests{Logs: wire.TimeOf(r.Asked.Logs), Rotate: wire.TimeOf(r.Asked.Rotate), Probe: wire.TimeOf(r.Asked.Probe)},
		Capacity: r.Told.Capacity,
	}
	if r.Credential.Keys.Mtls {
		m.Credential.Kind, m.Credential.ExpiresAt = wire.KindMTLS, wire.TimeOf(r.CertifiedTo)
	}
	if to := KindName(r.Credential.Keys.Toward); to != "" && m.Requests.Rotate != nil {
		m.Requests.RotateKind = &to
	}
	if m.Labels == nil {
		m.Labels = map[string]string{}
	}
	if m.LastCheck != nil {
		age := max(0, now.Sub(r.LastCheck).Round(time.Millisecond).Seconds())
		m.LastCheckAgeS = &age
	}
	var absentSince time.Time
	m.Presence, absentSince = p.Presence(r.LastCheck, now, e)
	m.Lifecycle = r.lifecycle(absentSince)
	m.Readiness = r.readiness()
	m.CloneSuspected = r.CloneSuspected
	m.Accepting = !r.CloneSuspected && m.Presence == wire.Present && m.Lifecycle.State == wire.LifecycleRunning && m.Readiness.State == wire.Ready
	return m
}

func (r *Row) lifecycle(absentSince time.Time) wire.MachineLifecycle {
	l := wire.MachineLifecycle{State: wire.LifecycleNever}
	if r.Told.Said == "" {
		return l
	}
	said := r.Told.Said
	l.Said, l.Since = &said, wire.TimeOf(r.Told.Since)
	switch {
	case said == wire.SaidStopping:
		l.State = wire.LifecycleStopped
		if reason := r.Told.Reason; reason != "" {
			l.Reason = &reason
		}
	case !absentSince.IsZero():
		// If a machine was running and is now silent, its lifecycle state is unknown,
		// because the plane cannot know the cause (R12).
		l.State, l.Since = wire.LifecycleUnknown, wire.TimeOf(absentSince)
	default:
		l.State = wire.LifecycleRunning
	}
	return l
}

func (r *Row) readiness() wire.MachineReadiness {
	v := wire.MachineReadiness{State: wire.ReadinessUnknown, Blockers: append([]wire.Blocker{}, r.Told.Blockers...), At: wire.TimeOf(r.Told.ProbedAt)}
	for _, b := range r.Told.Blockers {
		if b.Severity == wire.SeverityBlock {
			v.State = wire.Blocked
		}
	}
	if v.State != wire.Blocked && !r.Told.ProbedAt.IsZero() && !r.Told.Stale {
		v.State = wire.Ready
	}
	return v
}
