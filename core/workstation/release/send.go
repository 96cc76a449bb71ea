package release

import (
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/fanout"
)

// Sent is a batch that a command has submitted.
type Sent struct {
	Version wire.ReleaseMark
	Batch   string // an ORDER argument for it
	Members []batch.Member
}

// delivery is a batch that is being put together.
type delivery struct {
	version *Version
	request batch.Request
	entries *entrySet // nil without --each
}

func (d *delivery) job() *batch.Job { return &d.request.Jobs[0] }

// deliver begins the batch that publishes a version. v.opened must be set.
func (b *Book) deliver(ctx context.Context, v *Version, machines []*machine, withEach bool) (*delivery, error) {
	places := make([]wire.MachinePlace, len(machines))
	for i, m := range machines {
		places[i] = wire.MachinePlace{Name: m.label(), ID: m.ID}
	}
	work := v.opened
	job := work.job()
	job.FirstOrder, job.WithEach = v.batchID(), withEach
	job.Filter = work.Machines.filter()
	var err error
	if job.Machines, err = fanout.WithLinks(b.client.Plane, places); err != nil {
		return nil, err
	}
	d := &delivery{version: v, entries: b.entriesOf(v)}
	if d.entries != nil {
		job.Each = d.entries.source(ctx)
	}
	if v.Files != 0 {
		job.KeptFiles = func(ctx context.Context, room depot.Reservation) (*wire.OrderFiles, error) {
			return work.Files.Offer(ctx, b.shelf, room, b.depot.Route)
		}
	}
	d.request = batch.Request{Batch: v.batchID(), Pacing: work.Pacing, About: work.Machines.about(v.Mark()), Needs: "releases", Jobs: []batch.Job{job}}
	return d, nil
}

// reopen gives the orders a new window, because that of the first ones may have closed.
func (d *delivery) reopen(now time.Time) {
	work := &d.job().Work
	work.Until = time.Time{}
	if !work.NotBefore.After(now) {
		work.NotBefore = time.Time{}
	}
	work.Life = min(max(work.Life, max(work.NotBefore.Sub(now), 0)+batch.UsualExpiry), wire.MaxOrderLife)
}

// catchUp makes it a batch of its own, whose failure does not count against the version.
func (d *delivery) catchUp(now time.Time) {
	d.reopen(now)
	d.request.Batch += "-" + strings.ToLower(rand.Text()[:4])
	d.request.About.CatchesUp = !d.version.removes()
	d.job().FirstOrder = d.request.Batch
}

// continueIn adds the orders to a batch that the plane has. They begin a new round, unless they only make it larger.
func (b *Book) continueIn(ctx context.Context, d *delivery, live *wire.Batch) error {
	if err := b.record(ctx, d.version); err != nil { // a new round hides the earlier results
		return err
	}
	r := &d.request
	r.Batch = live.ID
	r.Submitter = live.Submitter
	r.Pacing = live.Pacing
	r.Round = live.Round
	r.Members = map[string]bool{}
	d.job().FirstOrder = live.ID
	err := b.client.Results.EachOrder(ctx, wire.OrderFilter{Batch: live.ID, Submitter: live.Submitter}, func(o wire.OrderRecord, _ int) error {
		r.Members[o.Machine] = true
		return nil
	})
	goesOn := live.State == wire.BatchActive || live.State == wire.BatchPaused
	if !goesOn || slices.ContainsFunc(d.job().Machines, func(m fanout.Machine) bool { return r.Members[m.ID] }) {
		r.Round++
	}
	return err
}

// stillWaiting returns the open orders in the batch that publishes a version. A repeated command follows them too, or it
// would succeed before they have run.
func (b *Book) stillWaiting(v *Version, machines []*machine) ([]batch.Member, error) {
	var places []wire.MachinePlace
	var members []batch.Member
	for _, m := range machines {
		if o := m.orderFor(v); standing.IsOpen(o) && o.Batch == v.batchID() {
			places = append(places, wire.MachinePlace{Name: m.label(), ID: m.ID})
			members = append(members, batch.Member{Order: *o, Earlier: o.StartedAt != nil})
		}
	}
	linked, err := fanout.WithLinks(b.client.Plane, places)
	for i, m := range linked {
		members[i].Machine = m
	}
	return members, err
}

// send submits the batch of a version that the depot has.
func (b *Book) send(ctx context.Context, d *delivery) (Sent, error) {
	plan, err := b.client.Prepare(ctx, d.request)
	if err != nil {
		return Sent{}, err
	}
	if err := d.entries.store(ctx); err != nil {
		return Sent{}, err
	}
	return b.sendPlan(ctx, d, plan)
}

func (b *Book) sendPlan(ctx context.Context, d *delivery, plan *batch.Plan) (Sent, error) {
	sent := Sent{Version: d.version.Mark(), Batch: d.request.Batch}
	if person, _ := b.client.Person(ctx); d.request.Submitter != "" && d.request.Submitter != person { // the long form is right in any case
		sent.Batch = d.request.Submitter + ":" + sent.Batch
	}
	var err error
	sent.Members, err = b.client.Send(ctx, plan)
	return sent, err
}
