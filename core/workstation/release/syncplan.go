package release

import (
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/standing"
)

// syncPlan has the batches that a release needs.
type syncPlan struct {
	deliveries []*delivery
	concerned  []*machine // the machines of the release that the Sync is for
	noGood     bool       // some machines are concerned, and there is no version that they could get
}

// planSync decides which machines get which version. With an error, the plan has the batches that can still be sent.
func (r *Release) planSync(opts Sync, now time.Time) (plan syncPlan, _ error) {
	if err := r.checkComplete(); err != nil || r.latest() == nil {
		return plan, err
	}
	if !r.exists() {
		return r.planRemoval(opts, now)
	}
	s, err := r.survey()
	if err != nil {
		return plan, err
	}
	var lacking, expired []*machine
	for _, m := range s.machines {
		if !opts.concerns(m.machine) {
			continue
		}
		plan.concerned = append(plan.concerned, m.machine)
		if m.Lacks && (m.State != standing.Failed || opts.Failed) {
			lacking = append(lacking, m.machine)
		}
		if m.Renew && s.latest.batch != nil {
			expired = append(expired, m.machine)
		}
	}
	if len(plan.concerned) == 0 {
		return plan, nil
	}
	if err := r.checkCatchingUp(s); err != nil {
		return plan, err
	}
	plan.noGood = s.good == nil && len(expired) == 0
	if len(lacking) > 0 {
		d := newCatchUp(s.good, lacking, now)
		d.withEach = opts.WithEach
		d.suitNewcomers(now)
		plan.deliveries = append(plan.deliveries, d)
	}
	if len(expired) > 0 { // these get the unproven version again
		if err := r.checkNotHeld(s.latest); err != nil {
			return plan, err
		}
		d := newRound(s.latest, expired, s.latest.batch, now)
		d.withEach = opts.WithEach
		plan.deliveries = append(plan.deliveries, d)
	}
	return plan, nil
}

// planRemoval is planSync for a release that was removed.
func (r *Release) planRemoval(opts Sync, now time.Time) (plan syncPlan, _ error) {
	v := r.latest()
	machines := keep(r.stillToRemoveFrom(v), func(m *machine) bool {
		return opts.concerns(m) && (opts.Failed || !standing.HasFailed(m.orderFor(v)))
	})
	if len(machines) == 0 {
		return plan, nil
	}
	if err := v.checkPublisher(); err != nil {
		return plan, fault.Of(err).WithHint("to remove it yourself: fleet release rm %s", v.Release)
	}
	plan.deliveries = []*delivery{newCatchUp(v, machines, now)}
	return plan, nil
}
