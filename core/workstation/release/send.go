package release

import (
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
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
		if err := s.continueBatch(ctx, d, &request); err != nil {
			return request, err
		}
	}
	job := d.body.job()
	job.FirstOrder = request.Batch
	job.Author = v.author()
	job.WithEach = d.withEach
	job.ExpiryChosen = d.expiryChosen
	job.Files = d.files
	job.SecretEnv = v.body.hasSecretEnv()
	job.WindowChosen = d.windowChosen
	job.Updates = map[string]bool{}
	for _, m := range d.machines {
		job.Updates[m.ID] = d.changesVersion() && m.has(r.Name).Version != ""
	}
	job.Filter = d.body.Machines.filter()
	if v.Entries != 0 {
		job.Each = s.eachSource(ctx, r, v)
	}
	if v.Files != 0 && !d.uploadsOwnFiles {
		job.KeptFiles = func(ctx context.Context, room depot.Reservation) (*wire.OrderFiles, error) {
			return v.body.Files.Offer(ctx, s.shelf.store, room, s.client.Depot.Route, v.body.Patch)
		}
	}
	job.Machines, err = s.withLinks(d.machines)
	request.Jobs = []batch.Job{job}
	return request, err
}

// chooseWindow gives the orders the window that the person has typed. Otherwise it names the window of their version.
func (s *sender) chooseWindow(d *delivery, typed orderspec.Window) error {
	if kept := d.body.Work.Window; !typed.DailySet && !kept.IsZero() {
		s.client.Progress.Notef("fleet: the orders of %s wait for its window %s; to start at once, add --window any", d.version.Mark(), kept)
	}
	followsLabels := !typed.DailySet && d.body.Work.Window.IsZero() && d.changesVersion()
	if followsLabels && slices.ContainsFunc(d.machines, func(m *machine) bool { return m.Labels[standing.WindowLabel] != "" }) {
		s.client.Progress.Notef("fleet: machines change their version only in their %s; to start at once, add --window any", standing.WindowLabel)
	}
	d.windowChosen = typed.DailySet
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
func (s *sender) continueBatch(ctx context.Context, d *delivery, request *batch.Request) error {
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

// prepared is a delivery whose orders are checked, and ready to be signed.
type prepared struct {
	*delivery
	request batch.Request
	orders  *batch.Plan
	frozen  []*machine // they have left the delivery
}

// prepare finds out which machines of a delivery can get their orders. It signs and stores nothing.
func (s *sender) prepare(ctx context.Context, r *Release, d *delivery) (*prepared, error) {
	frozen := d.dropFrozen()
	request, err := s.newRequest(ctx, r, d)
	if err != nil {
		return nil, err
	}
	if err := s.checkOwnLimits(r, &request.Jobs[0]); err != nil {
		return nil, err
	}
	orders, err := s.client.Prepare(ctx, request)
	if err != nil {
		return nil, err
	}
	return &prepared{d, request, orders, frozen}, orders.Check()
}

// storeForOrders writes what the depot must have before the plane gets further orders for a version.
func (s *sender) storeForOrders(ctx context.Context, r *Release, ready *prepared) error {
	if ready.continues != nil { // a new round hides the earlier results
		if err := s.shelf.writeVerdict(ctx, r, ready.version); err != nil {
			return err
		}
	}
	return s.storeEntries(ctx, r)
}

// send submits the batch of a version that the depot has.
func (s *sender) send(ctx context.Context, r *Release, ready *prepared) (Sent, error) {
	if err := s.storeForOrders(ctx, r, ready); err != nil {
		return Sent{}, err
	}
	return s.submit(ctx, ready)
}

func (s *sender) submit(ctx context.Context, ready *prepared) (Sent, error) {
	v, request := ready.version, ready.request
	sent := Sent{Version: v.Mark(), Batch: request.Batch, revision: v.Number}
	if person, _ := s.client.Person(ctx); request.Submitter != "" && request.Submitter != person { // the long form is right in any case
		sent.Batch = request.Submitter + ":" + sent.Batch
	}
	var err error
	sent.Members, err = s.client.Send(ctx, ready.orders)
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
