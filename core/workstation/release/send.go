package release

import (
	"context"
	"crypto/rand"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
	"fleet.example/fleet/core/workstation/release/storage"
)

// SentBatch is a batch that a command has submitted.
type SentBatch struct {
	Version wire.ReleaseMark
	Batch   string // the batch's name, as the fleet order commands accept it
	Targets []batch.Target

	revision int64 // the number of the version or promotion
}

// sender turns deliveries into batches, and submits them.
type sender struct {
	client    *batch.Client
	shelf     *storage.Shelf
	entrySets map[*history.Release]map[history.SetID]*storage.EntrySet

	draftFiles batch.LocalFiles // see planner.Delivery.FromDraft
}

func newSender(client *batch.Client, s *storage.Shelf) *sender {
	return &sender{client: client, shelf: s, entrySets: map[*history.Release]map[history.SetID]*storage.EntrySet{}}
}

// entriesOf returns a version's set of per-machine files, or nil if it has none. Versions that share a set get the same
// object, so it is read only once.
func (s *sender) entriesOf(r *history.Release, v *history.Revision) *storage.EntrySet {
	if v.Entries == 0 {
		return nil
	}
	if s.entrySets[r] == nil {
		s.entrySets[r] = map[history.SetID]*storage.EntrySet{}
	}
	if s.entrySets[r][v.SetID] == nil {
		s.entrySets[r][v.SetID] = storage.NewEntrySet(s.shelf, r, v.SetID, time.Now())
	}
	return s.entrySets[r][v.SetID]
}

func (s *sender) withLinks(machines []*history.Machine) ([]lookup.Machine, error) {
	named := make([]wire.MachineSortKey, len(machines))
	for i, m := range machines {
		named[i] = wire.MachineSortKey{Name: m.DisplayName(), ID: m.ID}
	}
	return lookup.WithLinks(s.client.Plane, named)
}

// newRequest converts a delivery to a batch.Request, which contains exactly one batch.Job.
func (s *sender) newRequest(ctx context.Context, r *history.Release, d *planner.Delivery) (request batch.Request, err error) {
	v := d.Version
	request = batch.Request{Batch: v.BatchID(), Pacing: d.Content.Pacing, About: d.Content.Machines.BatchAbout(v.Mark()), BatchesRequiredBy: "releases"}
	if d.IsCatchUp {
		request.Batch += "-" + strings.ToLower(rand.Text()[:4])
		request.About.IsCatchUp = !v.IsRemoval()
	}

	if r.HasRings && r.PlaneHasRings {
		request.About.Ring = d.Ring()
	}

	if d.ExistingBatch != nil {
		if err := s.continueBatch(ctx, d, &request); err != nil {
			return request, err
		}
	}

	job := batch.Job{Work: d.Content.Work, Values: batch.Values{Env: d.Content.Env, Input: d.Content.Input}}
	job.FirstOrderID = request.Batch
	job.Author = v.AuthorKey()
	job.WithEach = d.WithEach
	job.ExpiryChosen = d.ExpiryChosen
	if d.FromDraft {
		job.Files = s.draftFiles
	}

	job.HasSecretEnv = v.Content.HasSecretEnv()
	job.UsesLabelWindow = map[string]bool{}
	job.BasisByMachine = map[string]*wire.OrderBasis{}
	for _, m := range d.Machines {
		job.UsesLabelWindow[m.ID] = d.UsesLabelWindow(r, m)
		if r.PlaneHasBases {
			job.BasisByMachine[m.ID] = d.Basis(r, m)
		}
	}

	job.Filter = d.Content.Machines.Filter()
	if v.Entries != 0 {
		job.Each = s.eachSource(ctx, r, v, job.BasisByMachine)
	}

	job.Machines, err = s.withLinks(d.Machines)
	request.Jobs = []batch.Job{job}
	return request, err
}

// chooseWindow is planner.Delivery.ChooseWindow, and prints the notes.
func (s *sender) chooseWindow(r *history.Release, d *planner.Delivery, typed orderspec.Window) error {
	notes, err := d.ChooseWindow(r, typed)
	for _, note := range notes {
		s.client.Progress.Notef("fleet: %s", note)
	}
	return err
}

// continueBatch makes a request add its orders to a batch that the plane has.
func (s *sender) continueBatch(ctx context.Context, d *planner.Delivery, request *batch.Request) error {
	live := d.ExistingBatch
	request.Batch = live.ID
	request.Submitter = live.Submitter
	request.Pacing = live.Pacing
	request.ExistingTargets = map[string]bool{}
	err := s.client.Results.EachOrder(ctx, wire.OrderFilter{BatchID: live.ID, Submitter: live.Submitter}, func(o wire.OrderRecord, _ int) error {
		request.ExistingTargets[o.Machine] = true
		return nil
	})
	request.Round = planner.RoundFor(live, request.ExistingTargets, d.Machines)
	return err
}

// preparedDelivery is a delivery whose orders are checked, and ready to be signed.
type preparedDelivery struct {
	*planner.Delivery
	request        batch.Request
	orders         *batch.Plan
	frozenMachines []*history.Machine // removed from the delivery by DropFrozen
	patchSources   patchSources
	// patchesAttempted means that this command has already tried to make the patches, as part of a new revision.
	patchesAttempted bool
}

// prepare finds out which machines of a delivery can get their orders. It signs and stores nothing.
func (s *sender) prepare(ctx context.Context, r *history.Release, d *planner.Delivery) (*preparedDelivery, error) {
	frozen := d.DropFrozen(r)
	request, err := s.newRequest(ctx, r, d)
	if err != nil {
		return nil, err
	}

	if err := s.checkKeyLimits(r, &request.Jobs[0]); err != nil {
		return nil, err
	}

	ready := &preparedDelivery{Delivery: d, request: request, frozenMachines: frozen}
	request.Jobs[0].ReuseFiles = s.filesSource(r, ready)
	if ready.orders, err = s.client.Prepare(ctx, request); err != nil {
		return nil, err
	}

	ready.patchSources = s.planPatchSources(r, ready)
	return ready, ready.orders.Check()
}

// storePrerequisites writes what must be in the depot before more orders for a version are submitted: its verdict, if they
// continue its batch, and any new per-machine files or copies.
func (s *sender) storePrerequisites(ctx context.Context, r *history.Release, ready *preparedDelivery) error {
	if ready.ExistingBatch != nil { // once a new round starts, the plane no longer shows the earlier results
		if err := s.shelf.WriteVerdict(ctx, r, ready.Version); err != nil {
			return err
		}
	}
	return s.storeEntries(ctx, r)
}

// send submits a batch for a version that is already stored in the depot.
func (s *sender) send(ctx context.Context, r *history.Release, ready *preparedDelivery) (SentBatch, error) {
	if err := s.storePrerequisites(ctx, r, ready); err != nil {
		return SentBatch{}, err
	}
	return s.submit(ctx, ready)
}

func (s *sender) submit(ctx context.Context, ready *preparedDelivery) (SentBatch, error) {
	v, request := ready.Version, ready.request
	sent := SentBatch{Version: v.Mark(), Batch: request.Batch, revision: v.Number}
	if person, _ := s.client.Person(ctx); request.Submitter != "" && request.Submitter != person { // if Person fails, the form with the submitter still works
		sent.Batch = request.Submitter + ":" + sent.Batch
	}
	var err error
	sent.Targets, err = s.client.Send(ctx, ready.orders)
	return sent, err
}

// checkKeyLimits returns an error if the command exceeds the limits of the publishing key, because machines would
// refuse the orders.
func (s *sender) checkKeyLimits(r *history.Release, job *batch.Job) error {
	own, err := s.shelf.SigningKey(r)
	if err != nil {
		return err
	}
	now := time.Now()
	if err := orderformat.CheckExpiryAndLimits(own.Signer, job.SampleOrder(now), now); err != nil {
		return fault.New(fault.Refused, wire.OrderNotAllowed, "%s cannot publish this: %w", own.Comment, err).
			WithSteps(remedy.Fix("an administrator can change a key's limits with fleet team add"))
	}
	return nil
}
