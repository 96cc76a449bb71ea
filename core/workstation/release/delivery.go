package release

import (
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// orderLife is how long the orders of a release wait without --expires. A bucket shortens that for orders with files.
const orderLife = wire.MaxOrderLife

// delivery says which machines get a version, when, and in which batch. It is plain data.
type delivery struct {
	version  *Revision
	body     body // a copy of the version's, with the window and the pacing of these orders
	machines []*machine
	// At most one of the next two is set. Without them, the orders form the batch that publishes the version.
	catchesUp bool        // they form a batch of their own, whose failure does not count against the version
	continues *wire.Batch // they are added to this batch
	// repeats means that the machines have this number already, so that the batch says nothing about the version.
	repeats bool
	// typed is the selection that a person has given. A machine that it names gets its order in spite of a freeze.
	typed Selection

	expiryChosen, withEach bool             // see batch.Job
	windowChosen           bool             // likewise
	files                  batch.LocalFiles // those of a draft
	uploadsOwnFiles        bool             // the orders get `files`, and not those on the shelf
}

// newDelivery returns the batch that publishes a version whose body is open.
func newDelivery(v *Revision, machines []*machine) *delivery {
	return &delivery{version: v, body: *v.body, machines: machines}
}

// renewExpiry gives the orders a new expiry time, because the published time may have passed. They keep their --window.
func (d *delivery) renewExpiry(now time.Time) {
	work := &d.body.Work
	work.Until = time.Time{}
	if !work.NotBefore.After(now) {
		work.NotBefore = time.Time{}
	}
	work.Life = orderLife
}

// newCatchUp returns a batch that gives a version to machines that lack it.
func newCatchUp(v *Revision, machines []*machine, now time.Time) *delivery {
	d := newDelivery(v, machines)
	d.catchesUp = true
	d.renewExpiry(now)
	return d
}

// newRound returns orders for a batch that the plane has.
func newRound(v *Revision, machines []*machine, live *wire.Batch, now time.Time) *delivery {
	d := newDelivery(v, machines)
	d.continues = live
	d.renewExpiry(now)
	return d
}

// newNotice returns a batch that installs nothing, for machines that have the version with this mark. Its command runs
// only if the mark removes the release, or if the plane has lied about the machine's version.
func newNotice(mark wire.ReleaseMark, author, command string, machines []*machine, now time.Time) *delivery {
	v := &Revision{signer: author, body: &body{Work: orderspec.Work{Argv: []wire.Exact{wire.Exact(command)}, InTurn: true, Release: &mark}}}
	v.header = header{Release: mark.Name, Number: mark.Number}
	v.Version = mark.Version
	d := newCatchUp(v, machines, now)
	d.repeats = true
	return d
}

// suitNewcomers drops the pacing if no machine of the batch has joined yet. Such machines are not in service, so one failure
// need not cancel the other orders.
func (d *delivery) suitNewcomers() {
	if !slices.ContainsFunc(d.machines, func(m *machine) bool { return m.report.Admission == nil }) {
		d.body.Pacing = wire.Pacing{}
	}
}

// roundFor returns the round for further orders in a batch. New machines join a running round. All other orders begin a new
// round.
func roundFor(live *wire.Batch, members map[string]bool, machines []*machine) int {
	if isRunning(live) && !slices.ContainsFunc(machines, func(m *machine) bool { return members[m.ID] }) {
		return live.Round
	}
	return live.Round + 1
}

// keep returns the machines for which wanted() returns true.
func keep(machines []*machine, wanted func(*machine) bool) []*machine {
	return slices.DeleteFunc(slices.Clone(machines), func(m *machine) bool { return !wanted(m) })
}

func labelsOf(machines []*machine) (names []string) {
	for _, m := range machines {
		names = append(names, m.label())
	}
	return names
}

func (d *delivery) action() Action {
	switch {
	case d.version.removes():
		return Leaves
	case d.repeats && d.body.Env[wire.AgainVariable] == "":
		return RenewsCheck
	}
	return Installs
}

func isRunning(live *wire.Batch) bool {
	return live.State == wire.BatchActive || live.State == wire.BatchPaused
}
