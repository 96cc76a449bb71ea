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
	Version   wire.ReleaseMark
	BatchName string // the batch's name, as the fleet order commands accept it
	Targets   []batch.Target

	revisionNumber int64 // the number of the version or promotion
}

// sender turns deliveries into batches, and submits them.
type sender struct {
	client    *batch.Client
	shelf     *storage.Shelf
	entrySets map[*history.Release]map[history.EntrySetID]*storage.EntrySet

	draftFiles batch.LocalFiles // see planner.Delivery.FilesFromCommandLine
}

func newSender(client *batch.Client, s *storage.Shelf) *sender {
	return &sender{client: client, shelf: s, entrySets: map[*history.Release]map[history.EntrySetID]*storage.EntrySet{}}
}

// entrySetOf returns a version's set of per-machine files, or nil if it has none. Versions that share a set get the same
// object, so it is read only once.
func (s *sender) entrySetOf(r *history.Release, v *history.Revision) *storage.EntrySet {
	if v.EntriesRevision == 0 {
		return nil
	}
	if s.entrySets[r] == nil {
		s.entrySets[r] = map[history.EntrySetID]*storage.EntrySet{}
	}
	if s.entrySets[r][v.EntrySetID] == nil {
		s.entrySets[r][v.EntrySetID] = storage.NewEntrySet(s.shelf, r, v.EntrySetID, time.Now())
	}
	return s.entrySets[r][v.EntrySetID]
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
	request = batch.Request{BatchID: v.BatchID(), Pacing: d.OrderBody.Pacing,
		About: d.OrderBody.Machines.BatchAbout(v.Mark())}
	request.InspectBeforeRepeat = v.IsRollback()
	if d.IsCatchUp {
		request.BatchID += "-" + strings.ToLower(rand.Text()[:4])
		request.About.IsCatchUp = !v.IsRemoval()
	}

	request.About.Ring = d.RingForPlane()

	if d.ExistingBatch != nil {
		if err := s.targetExistingBatch(ctx, d, &request); err != nil {
			return request, err
		}
	}

	job := batch.Job{Work: d.OrderBody.Work, SecretInputs: batch.SecretInputs{Env: d.OrderBody.Env, Stdin: d.OrderBody.Input}}
	job.FirstRoundOrderID = request.BatchID
	job.AuthorFingerprint = v.AuthorKey()
	job.SendEachToUnjoined = d.SendEachToUnjoined
	job.ExpiryChosen = d.ExpiryChosen
	if d.FilesFromCommandLine {
		job.Files = s.draftFiles
	}

	job.HasSecretEnv = v.OpenedBody.HasSecretEnv()
	job.UsesLabelWindowByMachine = map[string]bool{}
	job.BasisByMachine = map[string]*wire.OrderBasis{}
	for _, m := range d.Machines {
		job.UsesLabelWindowByMachine[m.ID] = d.UsesLabelWindow(r, m)
		job.BasisByMachine[m.ID] = d.OrderBasis(r, m)
	}

	job.Filter = d.OrderBody.Machines.PlaneFilter()
	if v.EntriesRevision != 0 {
		job.EachSource = s.eachSource(ctx, r, v, job.BasisByMachine)
	}

	job.Machines, err = s.withLinks(d.Machines)
	request.Jobs = []batch.Job{job}
	return request, err
}

// applyWindowAndPrintNotes is planner.Delivery.ApplyWindowOrExplain, and prints the notes.
func (s *sender) applyWindowAndPrintNotes(r *history.Release, d *planner.Delivery, typed orderspec.TimingFlags) error {
	notes, err := d.ApplyWindowOrExplain(r, typed)
	for _, note := range notes {
		s.client.Progress.Notef("fleet: %s", note)
	}
	return err
}

// targetExistingBatch makes a request add its orders to a batch that the plane has.
func (s *sender) targetExistingBatch(ctx context.Context, d *planner.Delivery, request *batch.Request) error {
	live := d.ExistingBatch
	request.BatchID = live.ID
	request.RetriedBatchOwner = live.Submitter
	request.Pacing = live.Pacing
	request.MachinesAlreadyInBatch = map[string]bool{}
	err := s.client.VerifyingClient.EachOrder(ctx, wire.OrderFilter{BatchID: live.ID, Submitter: live.Submitter}, func(o wire.OrderRecord, _ int) error {
		request.MachinesAlreadyInBatch[o.Machine] = true
		return nil
	})
	request.RetryRound = planner.BatchRoundForMachines(live, request.MachinesAlreadyInBatch, d.Machines)
	return err
}

// preparedDelivery is a delivery whose orders are checked, and ready to be signed.
type preparedDelivery struct {
	*planner.Delivery
	request               batch.Request
	batchPlan             *batch.Plan
	droppedFrozenMachines []*history.Machine // removed from the delivery by DropFrozen
	patchSources          patchSources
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

	ready := &preparedDelivery{Delivery: d, request: request, droppedFrozenMachines: frozen}
	request.Jobs[0].ReuseFiles = s.reuseFilesFunc(r, ready)
	if ready.batchPlan, err = s.client.Prepare(ctx, request); err != nil {
		return nil, err
	}

	ready.patchSources = s.planPatchSources(r, ready)
	return ready, ready.batchPlan.ValidateOrders()
}

// storeVerdictAndEntries writes what must be in the depot before more orders for a version are submitted: its verdict, if they
// continue its batch, and any new per-machine files or copies.
func (s *sender) storeVerdictAndEntries(ctx context.Context, r *history.Release, ready *preparedDelivery) error {
	if ready.ExistingBatch != nil { // once a new round starts, the plane no longer shows the earlier results
		if err := s.shelf.StoreVerdictIfNeeded(ctx, r, ready.Version); err != nil {
			return err
		}
	}
	return s.uploadNewEntries(ctx, r)
}

// storeAndSubmit submits a batch for a version that is already stored in the depot.
func (s *sender) storeAndSubmit(ctx context.Context, r *history.Release, ready *preparedDelivery) (SentBatch, error) {
	if err := s.storeVerdictAndEntries(ctx, r, ready); err != nil {
		return SentBatch{}, err
	}
	return s.submit(ctx, ready)
}

func (s *sender) submit(ctx context.Context, ready *preparedDelivery) (SentBatch, error) {
	v, request := ready.Version, ready.request
	sent := SentBatch{Version: v.Mark(), BatchName: request.BatchID, revisionNumber: v.Number}
	// If CallerName fails, the form with the submitter still works.
	if person, _ := s.client.CallerName(ctx); request.RetriedBatchOwner != "" && request.RetriedBatchOwner != person {
		sent.BatchName = request.RetriedBatchOwner + ":" + sent.BatchName
	}
	var err error
	sent.Targets, err = s.client.Send(ctx, ready.batchPlan)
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
