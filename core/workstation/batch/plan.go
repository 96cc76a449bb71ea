package batch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/lookup"
)

// Request describes one round of a batch.
type Request struct {
	Batch string
	// Submitter is set if the batch is that of another person.
	Submitter string
	Round     int
	Pacing    wire.Pacing
	About     *wire.BatchAbout // can be nil
	// Members has the IDs of the machines that are in the batch already, as far as the caller knows.
	Members map[string]bool
	// Needs names the command or flag that a plane without batches cannot serve. If it is empty, such a plane gets the
	// orders one by one.
	Needs string
	// Jobs has more than one element only in a retry of a batch with different commands. No machine is in two jobs.
	Jobs []Job
}

// Job is one command for some machines.
type Job struct {
	FirstOrder string // see Submission
	Work       orderspec.Work
	Values     Values
	Machines   []lookup.Machine
	// Author is the fingerprint of the key that wrote the work. It can be empty if that key signs the orders.
	Author string
	// RollsBack means that the result must not teach the signing key, because the next agent may sign nothing.
	RollsBack bool
	// Lists replaces the team's lists that each order would bring. It is nil for all jobs but those of a team's sync.
	Lists *teamlist.Update
	// ExpiryChosen means that the expiry in Work is no default.
	ExpiryChosen bool
	// WindowChosen means that the command has its own --window, which can be "any".
	WindowChosen bool
	// LabelWindows has the IDs of the machines whose orders of a release get the window in their labels.
	LabelWindows map[string]bool
	// Bases has what the plane keeps with the orders of a release, by machine ID. It needs wire.FeatureBases.
	Bases map[string]*wire.OrderBasis
	// SecretEnv means that an unconfirmed machine must not get the variables.
	SecretEnv bool
	Filter    *wire.MachineFilter // see Submission
	// Each is set together with Work.Each. WithEach gives entries also to machines that have not joined.
	Each     EachSource
	WithEach bool
	// A job with Work.Files needs one source for them: Files, which Attach sets, or KeptFiles, which counts first.
	Files     LocalFiles
	KeptFiles func(context.Context, depot.Reservation) (*wire.OrderFiles, error)

	shared *sharedUpload // set if the files are those of a record
}

// Attach makes the job bring files of this computer.
func (j *Job) Attach(files LocalFiles) {
	j.Files = files
	j.Work.Files = files.Names()
}

// Addressee is the state of one machine of a request.
type Addressee struct {
	lookup.Machine
	// Order is the plane's record. Its ID is empty unless the plane has the order.
	Order wire.OrderRecord
	// Known means that the plane had the order already.
	Known bool
	// Err says why the order was not submitted, or why it will never run.
	Err error

	job            *Job
	address        order.Address
	older          bool              // the agent or the plane does not know batches
	lacks          planeclient.Lacks // of the agent
	each           *wire.OrderEach
	labelWindow    wire.DailyWindow
	overridesLabel bool // the machine has another window in its label
	utcOffset      string
	withoutPuts    error // why the machine cannot upload with presigned PUT, or nil
	order          *wire.Order
	signed         signed
	lists          *teamlist.Update // nil unless the team has a chain
	lost           bool             // the plane's answer did not arrive
}

// Plan is a request that is ready to be signed.
type Plan struct {
	// Addressees has one element for each machine, in the sequence of the request. Prepare sets Err for the machines
	// without an address, and Send for the others.
	Addressees []*Addressee
	// Withheld has the machines that have left Addressees, because they must not get their secrets yet.
	Withheld []*Addressee

	by         *Client
	request    Request
	olderPlane bool
	keepsAbout bool // the plane accepts wire.BatchSubmission.About
	shipments  []shipment
	drafts     []*recordDraft
	noRoom     error // why the depot takes no output; it matters only if the plane accepts an order
}

// Prepare finds out how each machine can get its order. It returns an error if the plane or an agent cannot understand
// the request. It first removes old local records, and files that no order needs.
func (c *Client) Prepare(ctx context.Context, r Request) (*Plan, error) {
	if !c.DryRun {
		c.cleanUpFor(ctx, r)
	}
	if err := c.checkDepot(r.Jobs); err != nil {
		return nil, err
	}
	p := &Plan{by: c, request: r}
	for i := range r.Jobs {
		if err := c.prepareSpace(ctx, &r.Jobs[i]); err != nil {
			return nil, err
		}
		for _, m := range r.Jobs[i].Machines {
			p.Addressees = append(p.Addressees, &Addressee{Machine: m, job: &r.Jobs[i]})
		}
	}
	if err := p.readWindowLabels(); err != nil {
		return nil, err
	}
	if err := p.readOlder(ctx); err != nil {
		return nil, err
	}
	if p.olderPlane && r.Needs != "" {
		return nil, c.planeTooOld(r.Needs)
	}
	if !p.olderPlane {
		p.markUnjoined(ctx)
	}
	if err := checkAgents(p.Addressees); err != nil {
		return nil, c.Plane.Membership().OrPull(fault.Of(err))
	}
	if err := c.findAddresses(ctx, p.Addressees); err != nil {
		return nil, err
	}
	p.checkWindows(time.Now())
	p.addEach()
	p.noteLabelWindows()
	return p, nil
}

func (c *Client) cleanUpFor(ctx context.Context, r Request) {
	if err := c.Store.dirs.Sweep(time.Now()); err != nil {
		c.Progress.Verbosef("cannot remove the saved commands of old orders: %v", err)
	}
	if slices.ContainsFunc(r.Jobs, func(j Job) bool { return j.Work.CarriesFiles() }) {
		c.TryToFree(ctx, "")
	}
}

// Check returns an error if Send would find an order invalid, such as one that is too large.
func (p *Plan) Check() error {
	now := time.Now().UTC().Truncate(time.Millisecond)
	for _, a := range withoutError(p.Addressees) {
		if err := orderFor(a, p.request.Round, now).Check(); err != nil {
			return fault.Usagef("%w", err)
		}
	}
	return nil
}

// Send signs the orders and submits them. If it returns an error, nothing was submitted.
func (p *Plan) Send(ctx context.Context) error {
	ready := withoutError(p.Addressees)
	if len(ready) == 0 {
		return nil
	}
	if slices.ContainsFunc(ready, func(a *Addressee) bool { return len(a.job.Work.Files) > 0 }) {
		unlock, err := p.by.Store.useUploads(ctx)
		if err != nil {
			return err
		}
		defer unlock()
		defer p.settleUploads(ctx)
	}
	now := time.Now().UTC().Truncate(time.Millisecond) // signed orders store times with millisecond precision
	if err := p.signOrders(ctx, ready, now); err != nil {
		return err
	}
	p.storeTeamRecords(ctx)
	defer p.deleteUnusedTeamRecords(ctx)
	records := p.keepRecords(now)
	if p.olderPlane {
		p.sendOneByOne(ctx, ready)
	} else {
		p.sendInParts(ctx, ready)
	}
	if p.noRoom != nil && len(withoutError(ready)) > 0 {
		p.by.Progress.Notef("fleet: %s; this batch's output will stay on the machines", p.noRoom)
	}
	p.correctRecords(records)
	p.keepTickets(ready, now)
	p.followRetries(ctx, ready)
	for _, a := range withoutError(ready) {
		a.Order.Argv = a.job.Work.Argv
		a.Err = p.neverRuns(a)
	}
	return nil
}

// followRetries replaces the orders that a retry has replaced, so that a repeated submission reports the latest result
// of each machine.
func (p *Plan) followRetries(ctx context.Context, addressees []*Addressee) {
	retried := map[string]*Addressee{}
	filter := wire.OrderFilter{Batch: p.request.Batch}
	for _, a := range withoutError(addressees) {
		if a.Order.Retried {
			retried[a.ID] = a
			filter.Submitter = a.Order.Submitter
		}
	}
	if len(retried) == 0 {
		return
	}
	current, err := p.by.Results.Orders(ctx, filter)
	if err != nil {
		for _, a := range retried {
			a.Err = fmt.Errorf("cannot read the retry of the order %s: %w", phrase.OrderName(a.Order), err)
		}
		return
	}
	for _, o := range current {
		if a := retried[o.Machine]; a != nil {
			a.Order = o
		}
	}
}

func withoutError(addressees []*Addressee) (ready []*Addressee) {
	for _, a := range addressees {
		if a.Err == nil {
			ready = append(ready, a)
		}
	}
	return ready
}

// neverRuns returns an error if the submission was accepted, but will not make the command run.
func (p *Plan) neverRuns(a *Addressee) error {
	o := a.Order
	if o.MayHaveRun() {
		return MayHaveRun(o)
	}
	dead := o.State == wire.OrderCancelled || o.State == wire.OrderExpired || o.State == wire.OrderRefused
	if !dead {
		return nil
	}
	code := o.Code
	if code == "" {
		code = o.State
	}
	steps := []remedy.Step{remedy.Fix("submit the command with a different --id")}
	if !p.olderPlane && (o.Failed() || o.Code == wire.OrderBatchFailed || o.Code == wire.OrderNotRun) {
		steps = append(steps, remedy.Fix("or repeat it on the machines that failed", "order", "retry", p.request.Batch))
	}
	why := fmt.Sprintf("batch %s has finished", p.request.Batch)
	if a.Known {
		why = "it was already submitted"
	}
	return fault.New(fault.Refused, code, "order %s will not run because %s: it is %s", phrase.OrderName(o), why, phrase.OrderState(o)).
		WithSteps(steps...)
}
