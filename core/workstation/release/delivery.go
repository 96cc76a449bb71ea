package release

import (
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
)

// delivery says which machines get a version, when, and in which batch. It is plain data.
type delivery struct {
	version  *Version
	body     body // a copy of the version's, with the window and the pacing of these orders
	machines []*machine
	// At most one of the next two is set. Without them, the orders form the batch that publishes the version.
	catchesUp bool        // they form a batch of their own, whose failure does not count against the version
	continues *wire.Batch // they are added to this batch

	expiryChosen, withEach bool             // see batch.Job
	files                  batch.LocalFiles // those of a draft
	uploadsOwnFiles        bool             // the orders get `files`, and not those on the shelf
}

// newDelivery returns the batch that publishes a version whose body is open.
func newDelivery(v *Version, machines []*machine) *delivery {
	return &delivery{version: v, body: *v.body, machines: machines}
}

// renewWindow gives the orders a new window, because that of the first ones may have closed.
func (d *delivery) renewWindow(now time.Time) {
	work := &d.body.Work
	work.Until = time.Time{}
	if !work.NotBefore.After(now) {
		work.NotBefore = time.Time{}
	}
	work.Life = min(max(work.Life, max(work.NotBefore.Sub(now), 0)+batch.UsualExpiry), wire.MaxOrderLife)
}

// newCatchUp returns a batch that gives a version to machines that lack it.
func newCatchUp(v *Version, machines []*machine, now time.Time) *delivery {
	d := newDelivery(v, machines)
	d.catchesUp = true
	d.renewWindow(now)
	return d
}

// newRound returns orders for a batch that the plane has.
func newRound(v *Version, machines []*machine, live *wire.Batch, now time.Time) *delivery {
	d := newDelivery(v, machines)
	d.continues = live
	d.renewWindow(now)
	return d
}

// suitNewcomers makes the orders last as long as the admissions. Machines that have not joined serve nobody, so a batch
// that has only those needs no pacing, and the failure of one does not cancel the others.
func (d *delivery) suitNewcomers(now time.Time) {
	work := &d.body.Work
	unjoined := 0
	for _, m := range d.machines {
		if a := m.report.Admission; a != nil {
			unjoined++
			work.Life = min(max(work.Life, a.ExpiresAt.Sub(now)+time.Hour), wire.MaxOrderLife)
		}
	}
	if unjoined == len(d.machines) {
		d.body.Pacing = wire.Pacing{}
	}
}

// roundFor returns the round in which machines join a batch with these members. It is a new one, unless they only make
// the batch larger.
func roundFor(live *wire.Batch, members map[string]bool, machines []*machine) int {
	goesOn := live.State == wire.BatchActive || live.State == wire.BatchPaused
	if goesOn && !slices.ContainsFunc(machines, func(m *machine) bool { return members[m.ID] }) {
		return live.Round
	}
	return live.Round + 1
}

// keep returns the machines for which wanted() returns true.
func keep(machines []*machine, wanted func(*machine) bool) []*machine {
	return slices.DeleteFunc(slices.Clone(machines), func(m *machine) bool { return !wanted(m) })
}
