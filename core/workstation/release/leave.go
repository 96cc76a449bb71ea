package release

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
)

// departure is what one machine loses, because versions no longer select it.
type departure struct {
	*machine
	cancels []wire.OrderRecord
	forgets bool // no version selects it, so it drops the release and its check
}

// planDepartures finds the machines that versions no longer select. It returns nothing unless the release is complete and
// readable.
func (r *Release) planDepartures(opts Sync) (list []departure) {
	all := r.candidates()
	if !r.rings || !r.exists() || !r.isComplete() || find(all, func(v *Revision) bool { return errors.Is(v.unreadable, errNoTeamKey) }) != nil {
		return nil
	}
	if floor := r.revision(r.floor()); floor != nil && (!isGood(floor) || r.trustOf(floor.signer) != full) {
		all = r.history() // only a member takes machines out of a release
	}
	for _, m := range r.machines {
		known := cmp.Or(all.assign(m).target, r.revision(m.has(r.Name).Number)) // only a gap after this version matters
		if !opts.concerns(m) || m.isRetired() || r.checkAfterGaps(known) != nil {
			continue
		}
		belongs := all.assign(m).latest != nil
		d := departure{machine: m}
		d.cancels = slices.DeleteFunc(m.waitingFor(r.Name), func(o wire.OrderRecord) bool {
			if o.Release.Removes() { // a machine that belongs again stays
				return !belongs || o.Release.Number != m.has(r.Name).Number
			}
			return belongs && find(r.revisions, func(v *Revision) bool { return v.Mark() == *o.Release && v.selects(m) }) != nil
		})
		told := slices.ContainsFunc(slices.Concat(m.report.Orders, m.report.Repeats), func(o wire.OrderRecord) bool {
			removes := o.Release != nil && o.Release.Name == r.Name && o.Release.Removes()
			return removes && (standing.IsOpen(&o) || standing.HasFailed(&o) && !opts.Failed)
		})
		d.forgets = !belongs && m.has(r.Name).Number != 0 && !told && !r.keepsLost(m, nil)
		if d.forgets || len(d.cancels) > 0 {
			list = append(list, d)
		}
	}
	return list
}

// planLeaving adds the result of planDepartures to a sync. The order to forget a release has the number of the installed
// version, so that the machine accepts that version again if it rejoins.
func (s *syncRun) planLeaving(ctx context.Context) error {
	r := s.release
	forgetting := map[int64][]*machine{}
	for _, d := range r.planDepartures(s.opts) {
		row, err := s.client.Client.Machine(ctx, d.ID)
		if err != nil {
			return err
		}
		atPlane := *d.machine
		atPlane.Name = row.Name
		atPlane.Labels = relabelled(row.Labels, s.opts.Relabel)
		if all := r.candidates(); all.assign(&atPlane) != all.assign(d.machine) {
			continue // a colleague may have changed the entry, and this computer lacks the change
		}
		s.planCancelling(d.machine, d.cancels)
		switch number := d.has(r.Name).Number; {
		case d.forgets && d.report.Rings && r.planeHasRings:
			forgetting[number] = append(forgetting[number], d.machine)
		case d.forgets && (s.opts.Only != nil || s.client.DryRun): // cron would repeat this for ever
			s.client.Progress.Notef("fleet: %s keeps the check of %s, because its agent or the plane is too old; after the update, run: fleet release sync", d.label(), r.Name)
		}
	}
	for _, number := range slices.Sorted(maps.Keys(forgetting)) {
		if err := s.add(ctx, newNotice(wire.ReleaseMark{Name: r.Name, Number: number}, "", "true", forgetting[number], time.Now())); err != nil {
			return err
		}
	}
	return nil
}

// leave is a sync that only takes machines out of a release.
func (b *Book) leave(ctx context.Context, r *Release, opts Sync) ([]Step, error) {
	s := b.newSyncRun(r, opts)
	if err := s.planLeaving(ctx); err != nil {
		return nil, err
	}
	return s.apply(ctx)
}

// withdraw cancels waiting orders of a machine. The rest of the command sees them as expired, and so renews those that
// the machine still needs.
func (b *Book) withdraw(ctx context.Context, m *machine, orders []wire.OrderRecord) error {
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
		m.assumeCancelled(o)
	}
	return nil
}

// expire changes this command's copy of the orders for which wanted() returns true.
func (m *machine) expire(wanted func(wire.OrderRecord) bool) {
	for _, orders := range [][]wire.OrderRecord{m.report.Orders, m.report.Repeats} {
		for i, o := range orders {
			if wanted(o) {
				orders[i].State, orders[i].Code = wire.OrderExpired, ""
			}
		}
	}
}

// assumeCancelled lets the rest of the command plan without these orders.
func (m *machine) assumeCancelled(orders ...wire.OrderRecord) {
	for _, o := range orders {
		m.expire(func(other wire.OrderRecord) bool { return other.ID == o.ID })
	}
}
