package planner

import (
	"cmp"
	"errors"
	"slices"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// Departure is what one machine loses, because versions no longer select it.
type Departure struct {
	*history.Machine
	Cancels []wire.OrderRecord
	Forgets bool // no version selects it, so it drops the release and its check
}

// PlanDepartures finds the machines that versions no longer select. It returns nothing unless the release is complete and
// readable.
func PlanDepartures(r *history.Release, opts Request) (list []Departure) {
	all := r.Candidates()
	if !r.HasRings || !r.Exists() || !r.IsComplete() || history.Find(all, func(v *history.Revision) bool { return errors.Is(v.Unreadable, history.ErrNoTeamKey) }) != nil {
		return nil
	}
	if floor := r.Revision(r.Floor()); floor != nil && (!history.IsGood(floor) || r.TrustOf(floor.Signer) != history.Full) {
		all = r.Versions() // only a member takes machines out of a release
	}
	for _, m := range r.Machines {
		known := cmp.Or(all.Assign(m).Target, r.Revision(m.Installed(r.Name).Number)) // only a gap after this version matters
		if !opts.Concerns(m) || m.IsRetired() || r.CheckAfterGaps(known) != nil {
			continue
		}
		belongs := all.Assign(m).Latest != nil
		d := Departure{Machine: m}
		d.Cancels = slices.DeleteFunc(m.WaitingFor(r.Name), func(o wire.OrderRecord) bool {
			if o.Release.Removes() { // a machine that belongs again stays
				return !belongs || o.Release.Number != m.Installed(r.Name).Number
			}
			return belongs && history.Find(r.Revisions, func(v *history.Revision) bool { return v.Mark() == *o.Release && v.Selects(m) }) != nil
		})
		told := slices.ContainsFunc(slices.Concat(m.Report.Orders, m.Report.Repeats), func(o wire.OrderRecord) bool {
			removes := o.Release != nil && o.Release.Name == r.Name && o.Release.Removes()
			return removes && (standing.IsOpen(&o) || standing.HasFailed(&o) && !opts.Failed)
		})
		d.Forgets = !belongs && m.Installed(r.Name).Number != 0 && !told && !keepsLost(r, m, nil)
		if d.Forgets || len(d.Cancels) > 0 {
			list = append(list, d)
		}
	}
	return list
}
