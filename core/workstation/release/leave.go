package release

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// planLeaving adds the result of PlanDepartures to a sync. The order to forget a release has the number of the installed
// version, so that the machine accepts that version again if it rejoins.
func (s *syncRun) planLeaving(ctx context.Context) error {
	r := s.release
	forgetting := map[int64][]*history.Machine{}
	for _, d := range planner.PlanDepartures(r, s.opts.Request) {
		row, err := s.client.Client.Machine(ctx, d.ID)
		if err != nil {
			return err
		}
		atPlane := *d.Machine
		atPlane.Name = row.Name
		atPlane.Labels = relabelled(row.Labels, s.opts.Relabel)
		if all := r.Candidates(); all.Assign(&atPlane) != all.Assign(d.Machine) {
			continue // a colleague may have changed the entry, and this computer lacks the change
		}
		s.planCancelling(d.Machine, d.Cancels)
		switch number := d.Installed(r.Name).Number; {
		case d.Forgets && d.Report.Rings && r.PlaneHasRings:
			forgetting[number] = append(forgetting[number], d.Machine)
		case d.Forgets && (s.opts.Only != nil || s.client.DryRun): // cron would repeat this for ever
			s.client.Progress.Notef("fleet: %s keeps the check of %s, because its agent or the plane is too old; after the update, run: fleet release sync", d.DisplayName(), r.Name)
		}
	}
	for _, number := range slices.Sorted(maps.Keys(forgetting)) {
		if err := s.add(ctx, planner.NewNotice(wire.ReleaseMark{Name: r.Name, Number: number}, "", "true", forgetting[number], time.Now())); err != nil {
			return err
		}
	}
	return nil
}

// leave is a sync that only takes machines out of a release.
func (b *Book) leave(ctx context.Context, r *history.Release, opts Sync) ([]Step, error) {
	s := b.newSyncRun(r, opts)
	if err := s.planLeaving(ctx); err != nil {
		return nil, err
	}
	return s.apply(ctx)
}

// withdraw cancels waiting orders of a machine. The rest of the command sees them as expired, and so renews those that
// the machine still needs.
func (b *Book) withdraw(ctx context.Context, m *history.Machine, orders []wire.OrderRecord) error {
	for _, o := range orders {
		if !b.client.DryRun {
			_, err := b.client.Results.CancelOrder(ctx, m.ID, o.ID)
			if batch.IsConflict(err) { // the machine has just claimed it
				continue
			}
			if err != nil {
				return err
			}
		}
		m.AssumeCancelled(o)
	}
	return nil
}
