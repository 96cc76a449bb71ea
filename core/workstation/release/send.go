package release

import (
	"context"
	"crypto/rand"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
)

// Sent is a batch that a command has submitted.
type Sent struct {
	Version wire.ReleaseMark
	Batch   string // an ORDER argument for it
	Members []batch.Member

	revision int64 // the number of the version or promotion
}

// sender turns deliveries into batches, and submits them.
type sender struct {
	client *batch.Client
	shelf  *shelf
	sets   map[*Release]map[setID]*eachSet
}

func newSender(client *batch.Client, s *shelf) *sender {
	return &sender{client, s, map[*Release]map[setID]*eachSet{}}
}

// entriesOf returns nil for a version without --each. Versions that share their entries get the same set.
func (s *sender) entriesOf(r *Release, v *Revision) *eachSet {
	if v.Entries == 0 {
		return nil
	}
	if s.sets[r] == nil {
		s.sets[r] = map[setID]*eachSet{}
	}
	if s.sets[r][v.setID] == nil {
		s.sets[r][v.setID] = newEachSet(s.shelf, r, v.setID, time.Now())
	}
	return s.sets[r][v.setID]
}

func (s *sender) withLinks(machines []*machine) ([]lookup.Machine, error) {
	named := make([]wire.MachinePlace, len(machines))
	for i, m := range machines {
		named[i] = wire.MachinePlace{Name: m.label(), ID: m.ID}
	}
	return lookup.WithLinks(s.client.Plane, named)
}

// newRequest returns the request for a delivery. It has one job.
func (s *sender) newRequest(ctx context.Context, r *Release, d *delivery) (request batch.Request, err error) {
	v := d.version
	request = batch.Request{Batch: v.batchID(), Pacing: d.body.Pacing, About: d.body.Machines.about(v.Mark()), Needs: "releases"}
	if d.catchesUp {
		request.Batch += "-" + strings.ToLower(rand.Text()[:4])
		request.About.CatchesUp = !v.removes()
	}
	if r.rings && r.planeHasRings {
		request.About.Ring = d.ring()
	}
	if d.continues != nil {
		if err := s.continueBatch(ctx, r, d, &request); err != nil {
			return request, err
		}
	}
	job := d.body.job()
	job.FirstOrder = request.Batch
	job.Author = v.author()
	job.WithEach = d.withEach
	job.ExpiryChosen = d.expiryChosen
	job.Files = d.files
	job.Filter = d.body.Machines.filter()
	if v.Entries != 0 {
		job.Each = s.eachSource(ctx, r, v)
	}
	if v.Files != 0 && !d.uploadsOwnFiles {
		job.KeptFiles = func(ctx context.Context, room depot.Reservation) (*wire.OrderFiles, error) {
			return v.body.Files.Offer(ctx, s.shelf.store, room, s.client.Depot.Route)
		}
	}
	job.Machines, err = s.withLinks(d.machines)
	request.Jobs = []batch.Job{job}
	return request, err
}

// chooseWindow gives the orders the window that the person has typed. Otherwise it names the window of their version.
func (s *sender) chooseWindow(d *delivery, typed batch.Window) error {
	if kept := d.body.Work.Window; !typed.DailySet && !kept.IsZero() {
		s.client.Progress.Notef("fleet: the orders of %s wait for its window %s; to start at once, add --window any", d.version.Mark(), kept)
	}
	return typed.ApplyDaily(&d.body.Work)
}

// ring tells the plane what it needs for its page of releases.
func (d *delivery) ring() *wire.ReleaseRing {
	v := d.version
	ring := &wire.ReleaseRing{KeepsEarlier: v.Rings && !v.Only, Repeats: d.repeats}
	if v.Promotes != 0 {
		ring.Promotion = v.Number
	}
	for _, part := range d.body.Machines.parts() {
		ring.Scopes = append(ring.Scopes, wire.ReleaseScope{Selector: part.Selector, Names: part.Names, Except: part.Except})
	}
	return ring
}

// continueBatch makes a request add its orders to a batch that the plane has.
func (s *sender) continueBatch(ctx context.Context, r *Release, d *delivery, request *batch.Request) error {
	if err := s.shelf.writeVerdict(ctx, r, d.version); err != nil { // a new round hides the earlier results
		return err
	}
	live := d.continues
	request.Batch = live.ID
	request.Submitter = live.Submitter
	request.Pacing = live.Pacing
	request.Members = map[string]bool{}
	err := s.client.Results.EachOrder(ctx, wire.OrderFilter{Batch: live.ID, Submitter: live.Submitter}, func(o wire.OrderRecord, _ int) error {
		request.Members[o.Machine] = true
		return nil
	})
	request.Round = roundFor(live, request.Members, d.machines)
	return err
}

// send submits the batch of a version that the depot has.
func (s *sender) send(ctx context.Context, r *Release, v *Revision, request batch.Request) (Sent, error) {
	plan, err := s.client.Prepare(ctx, request)
	if err != nil {
		return Sent{}, err
	}
	if err := s.storeEntries(ctx, r); err != nil {
		return Sent{}, err
	}
	return s.sendPlan(ctx, v, request, plan)
}

func (s *sender) sendPlan(ctx context.Context, v *Revision, request batch.Request, plan *batch.Plan) (Sent, error) {
	sent := Sent{Version: v.Mark(), Batch: request.Batch, revision: v.Number}
	if person, _ := s.client.Person(ctx); request.Submitter != "" && request.Submitter != person { // the long form is right in any case
		sent.Batch = request.Submitter + ":" + sent.Batch
	}
	var err error
	sent.Members, err = s.client.Send(ctx, plan)
	return sent, err
}

// checkOwnLimits keeps a job from publishing what its machines would refuse.
func (s *sender) checkOwnLimits(r *Release, job *batch.Job) error {
	own, err := s.shelf.ownKey(r)
	if err != nil {
		return err
	}
	now := time.Now()
	if err := order.Allows(own.Signer, job.Sample(now), now); err != nil {
		return fault.New(fault.Refused, wire.OrderNotAllowed, "%s cannot publish this: %w", own.Comment, err).
			WithSteps(remedy.Fix("an administrator sets the limits of a key with fleet team add"))
	}
	return nil
}
