package release

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/view"
)

// repetition is what fleet does if a command line gives the latest version again.
type repetition struct {
	*delivery                // for the machines that lack the version; there may be none
	addEntries batch.EachDir // or ""
	// waiting has the machines with an open order in the version's batch. The command follows them too, or it would
	// succeed before they have run.
	waiting []*machine
}

// canRepeat reports whether a version keeps its number if it is published again. A version that is not good needs a new
// number once the plane has forgotten its batch, because machines would refuse the same order IDs.
func (r *Release) canRepeat(v *Revision) bool {
	if v == r.latest() {
		return v.state == Good || v.batch != nil
	}
	lastOfRing := find(r.history(), func(other *Revision) bool { return bytes.Equal(other.Scope, v.Scope) && !other.isAborted() })
	return v.Rings && r.checkAfterGaps(v) == nil && v == lastOfRing && v.state == Good && slices.Contains(r.inForce(), v)
}

// planRepetition decides what a draft adds to a version that has the same work and for which canRepeat is true.
func (r *Release) planRepetition(given *Revision, draft Draft, work *body, machines []*machine, now time.Time) (repetition, error) {
	v := *given
	// A job cannot open the version. It has the same work, and uploads the same files for these orders alone.
	isJob := errors.Is(v.unreadable, errNoTeamKey)
	var err error
	if isJob {
		work.Work.Release, work.Work.Each = new(v.Mark()), v.EachName
		v.body = work
		err = r.checkEntries(&v)
	} else {
		err = r.checkNotHeld(&v)
	}
	if err != nil {
		return repetition{}, err
	}
	var repeat repetition
	lacking := r.lacking(given, machines)
	if v.state == Good {
		repeat.delivery = newCatchUp(&v, lacking, now)
	} else {
		repeat.delivery = newRound(&v, lacking, v.batch, now)
	}
	repeat.takeOptions(draft.Job)
	repeat.typed = draft.Machines
	if isJob {
		repeat.files = draft.Job.Files
		repeat.uploadsOwnFiles = true
	} else {
		repeat.addEntries = draft.Each
	}
	if len(r.unfrozen(lacking, draft.Machines)) == 0 || !repeat.catchesUp { // a command follows one batch
		repeat.waiting = keep(machines, func(m *machine) bool { return standing.IsOpen(m.orderFor(&v)) && m.orderFor(&v).Batch == v.batchID() })
	}
	return repeat, nil
}

// planMissingOrders returns the plan that carries out a repetition.
func (s *sender) planMissingOrders(ctx context.Context, r *Release, repeat repetition) (*Plan, error) {
	if repeat.addEntries != "" {
		if err := s.addEntries(ctx, r, repeat.version, repeat.addEntries); err != nil {
			return nil, err
		}
	}
	ready, err := s.prepare(ctx, r, repeat.delivery)
	if err != nil {
		return nil, err
	}
	plan := &Plan{Version: repeat.version.Mark()}
	plan.addBatch(ready)
	plan.Warnings = append(plan.Warnings, repeat.windowWarnings()...)
	plan.apply = func(ctx context.Context) (Sent, error) { return s.sendRepetition(ctx, r, repeat, ready) }
	return plan, nil
}

// windowWarnings says if the command's --window does not reach the orders that wait already.
func (repeat repetition) windowWarnings() []string {
	v := repeat.version
	unchanged := keep(repeat.waiting, func(m *machine) bool {
		o := m.orderFor(v)
		return o.ClaimedAt == nil && o.Window != v.body.Work.Window
	})
	if !repeat.windowChosen || len(unchanged) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("warning: --window does not change the waiting orders of %s; first run: fleet order cancel %s",
		view.Names(labelsOf(unchanged)), printable.Shell(v.Submitter+":"+v.batchID()))}
}

func (s *sender) sendRepetition(ctx context.Context, r *Release, repeat repetition, ready *prepared) (Sent, error) {
	v := repeat.version
	waiting, err := s.withLinks(repeat.waiting)
	if err != nil {
		return Sent{}, err
	}
	sent := Sent{Version: v.Mark(), Batch: v.Submitter + ":" + v.batchID(), revision: v.Number}
	if len(repeat.machines) == 0 {
		err = s.storeEntries(ctx, r)
	} else {
		sent, err = s.send(ctx, r, ready)
	}
	for i, m := range waiting {
		o := repeat.waiting[i].orderFor(v)
		sent.Members = append(sent.Members, batch.Member{Machine: m, Order: *o, Earlier: o.StartedAt != nil})
	}
	return sent, err
}
