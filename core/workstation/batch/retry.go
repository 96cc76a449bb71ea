package batch

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch/follow"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/view"
)

// retry collects the machines of a new round.
type retry struct {
	batch   wire.Batch
	members map[string]bool // the machines that are in the batch
	records []*Submission   // the records of the batch, the oldest first
	// colleague is set if the batch is that of another person.
	colleague string
	memory    *Memory
	memos     map[*Submission]*memo      // for the records that come from the depot
	files     map[*Submission]LocalFiles // for the local records
	// again has the machines of the round, each with the record of the command that it gets.
	again  map[string]repeated
	unsure []string // the names of the machines on which the order may have run
}

type repeated struct {
	wire.MachinePlace
	record *Submission
}

// Named is a batch, or the one order of it, that an ORDER argument names.
type Named struct {
	// WithCancelled makes Repeats include the orders that a person has cancelled.
	WithCancelled bool

	found, whole *Found
}

// Batch returns the whole batch.
func (n *Named) Batch() *wire.Batch { return n.whole.Batch }

// Orders returns the orders that the argument names.
func (n *Named) Orders() []wire.OrderRecord { return n.found.Orders }

// FindNamed returns what fleet order retry works on.
func FindNamed(ctx context.Context, o *Client, word string) (*Named, error) {
	found, err := o.Find(ctx, word)
	if err != nil {
		return nil, err
	}
	whole := found
	if found.Batch == nil && found.Orders[0].Batch != "" {
		if whole, err = o.Find(ctx, found.Orders[0].Submitter+":"+found.Orders[0].Batch); err != nil {
			return nil, err
		}
	}
	if whole.Batch == nil {
		return nil, fault.New(fault.Refused, planeclient.CodeNoBatches, "cannot retry %s, because the plane did not know batches when it was submitted", word).
			WithHint("submit the command again with another --id")
	}
	return &Named{found: found, whole: whole}, nil
}

// Retry returns the retry for the machines that have failed.
func (n *Named) Retry(ctx context.Context, o *Client) (*retry, error) {
	found, whole := n.found, n.whole
	r := &retry{batch: *whole.Batch, members: map[string]bool{}, again: map[string]repeated{}, memos: map[*Submission]*memo{},
		files: map[*Submission]LocalFiles{}}
	local := o.Store.Records()
	if err := r.readRecords(ctx, o, local, whole.Orders); err != nil {
		return nil, err
	}
	for _, order := range whole.Orders {
		r.members[order.Machine] = true
	}
	if found == whole {
		r.addMissed()
	}
	for _, order := range found.Orders {
		if order.MayHaveRun() && found == whole { // only MACHINE/ID repeats such an order
			r.unsure = append(r.unsure, view.MachineName(order.MachineName, order.Machine))
			continue
		}
		if !n.Repeats(order) {
			continue
		}
		var record *Submission
		if own := local.OfOrder(order); own != nil {
			record = &own.Submission
		}
		if !slices.Contains(r.records, record) {
			record = r.elsewhere(order)
		}
		if record == nil {
			return nil, r.notHere("the order " + view.OrderName(order))
		}
		r.again[order.Machine] = repeated{wire.MachinePlace{Name: order.MachineName, ID: order.Machine}, record}
	}
	return r, nil
}

func wasWithdrawn(o wire.OrderRecord) bool {
	return !o.Retried && o.State == wire.OrderCancelled && o.Code == ""
}

// NoteCancelled says how to repeat the cancelled orders that a retry leaves out.
func (n *Named) NoteCancelled(c *command.Call, word string) {
	if !n.WithCancelled && slices.ContainsFunc(n.Orders(), wasWithdrawn) {
		c.Notef("fleet: to repeat the orders that a person has cancelled: %s", command.Quote("fleet", "order", "retry", word, "--cancelled"))
	}
}

// Repeats reports whether a retry repeats the order.
func (n *Named) Repeats(o wire.OrderRecord) bool {
	return needsRetry(o) || n.WithCancelled && wasWithdrawn(o)
}

func needsRetry(o wire.OrderRecord) bool {
	return !o.Retried && o.Code != wire.OrderMachineDeleted &&
		(o.Failed() || follow.NotBegun(o) != nil || o.MayHaveRun() || o.Code == wire.OrderNotRun)
}

// readRecords reads this computer's records of the person's own batch, and the team's memos if those do not cover it.
func (r *retry) readRecords(ctx context.Context, o *Client, local *LocalRecords, orders []wire.OrderRecord) error {
	person, err := o.Person(ctx)
	if err != nil {
		return err
	}
	r.memory = memoryIn(o.Call, o.Plane, o.submitter.Depot)
	switch {
	case person == r.batch.Submitter:
		for _, s := range local.Of(r.batch.ID) {
			fromMemo := len(s.Work.Files) > 0 && s.Files.Empty()
			if s.Submitter == person && !fromMemo {
				r.records = append(r.records, &s.Submission)
				r.files[&s.Submission] = s.Files
			}
		}
	case r.memory == nil:
		return fault.New(fault.Refused, wire.CodeForbidden, "only %s can retry the batch %s", r.batch.Submitter, r.batch.ID).
			WithHint("ask %s to run fleet order retry %s on the computer that submitted it\nin a team with a depot, every full member can", command.Quote(r.batch.Submitter), r.batch.ID)
	default:
		r.colleague = r.batch.Submitter
		if err := o.CheckShared(ctx); err != nil {
			return err
		}
	}
	unknown := func(order wire.OrderRecord) bool { return r.latestFor(order.Machine) == nil }
	if r.memory != nil && slices.ContainsFunc(orders, unknown) {
		if err := r.readMemos(ctx, o); err != nil {
			return err
		}
	}
	if len(r.records) == 0 {
		return r.notHere("the batch " + r.batch.ID)
	}
	return nil
}

// readMemos adds the memos that speak for an order of any round. They come before the local records, which count first,
// and which still work if the depot is down or too old.
func (r *retry) readMemos(ctx context.Context, o *Client) error {
	if err := r.memory.load(ctx, r.batch.ID); err != nil {
		if len(r.records) == 0 {
			return err
		}
		noteFault(o.Call, "cannot read the team's records", err)
	}
	var ids []string
	for _, m := range r.memory.memos[memoDir(r.memory.team, r.batch.ID)] {
		ids = append(ids, m.Order)
	}
	var orders []wire.OrderRecord
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		if !wire.IsOrderID(id) {
			continue
		}
		some, err := o.Results.Orders(ctx, wire.OrderFilter{ID: id})
		if err != nil {
			return err
		}
		orders = append(orders, slices.DeleteFunc(some, func(o wire.OrderRecord) bool { return o.Submitter != r.batch.Submitter })...)
	}
	var remembered []*Submission
	for _, m := range r.memory.ofAll(orders) {
		remembered = append(remembered, &m.Submission)
		r.memos[&m.Submission] = m
	}
	r.records = append(remembered, r.records...)
	return nil
}

// elsewhere returns the record for an order that another computer has submitted, or nil.
func (r *retry) elsewhere(o wire.OrderRecord) *Submission {
	if s := r.latestFor(o.Machine); s != nil && r.memos[s] == nil {
		return s
	}
	if m := r.memory.of(o); m != nil && r.memos[&m.Submission] != nil {
		return &m.Submission
	}
	return nil
}

func (r *retry) notHere(what string) error {
	return fault.New(fault.NotFound, "no_record", "this computer does not have the command of %s", what).
		WithHint("run fleet order retry %s on the computer that submitted it at %s; that computer keeps the command for 30 days", r.batch.ID, r.batch.SubmittedAt)
}

func (r *retry) latestFor(machine string) *Submission {
	for _, s := range slices.Backward(r.records) {
		if slices.Contains(s.Machines, machine) {
			return s
		}
	}
	return nil
}

// addMissed adds the machines that were selected, but never got their order.
func (r *retry) addMissed() {
	for _, s := range r.records {
		for _, m := range s.Missed {
			if !r.members[m.ID] {
				r.again[m.ID] = repeated{m, s}
			}
		}
	}
}

// AddNew adds the machines that match a selector of the batch, and are not in it. If several selectors match a machine,
// the latest one decides.
func (r *retry) AddNew(ctx context.Context, c *command.Call, client *planeclient.Client) error {
	asked := false
	for _, s := range slices.Backward(r.records) {
		if s.Filter == nil {
			continue
		}
		places, err := client.Places(ctx, *s.Filter)
		if err != nil {
			return err
		}
		asked = true
		fanout.NoteFacts(c, *s.Filter)
		for _, m := range places {
			if _, has := r.again[m.ID]; !has && !r.members[m.ID] {
				r.again[m.ID] = repeated{m, s}
			}
		}
	}
	if !asked {
		return fault.Usagef("--new needs a batch that was submitted with a selector or --all")
	}
	return nil
}

// Request returns the new round, with one job for each record.
func (r *retry) Request(p *operator.Plane, values Values, window *Window) (Request, error) {
	request := Request{Batch: r.batch.ID, Submitter: r.colleague, Round: r.batch.Round + 1, Pacing: r.batch.Pacing, Members: r.members, Needs: "fleet order retry"}
	places := map[*Submission][]wire.MachinePlace{}
	for _, m := range r.again {
		places[m.record] = append(places[m.record], m.MachinePlace)
	}
	now := time.Now()
	for _, s := range r.records {
		if len(places[s]) == 0 {
			continue
		}
		job := Job{FirstOrder: s.FirstOrder, Work: s.Work, Files: r.files[s], Values: values, ExpiryChosen: window.ExpiresSet}
		err := cmp.Or(values.Match(s), window.Apply(&job.Work, now))
		if err != nil {
			return request, err
		}
		slices.SortFunc(places[s], wire.MachinePlace.Compare)
		if job.Machines, err = fanout.WithLinks(p, places[s]); err != nil {
			return request, err
		}
		if err := r.checkNewcomers(p, s, job.Machines); err != nil {
			return request, err
		}
		if from := r.memos[s]; from != nil {
			if err := r.memory.adopt(p, &job, r.batch.Submitter, from); err != nil {
				return request, err
			}
		}
		request.Jobs = append(request.Jobs, job)
	}
	return request, nil
}

// checkNewcomers applies the signed labels to the machines that get their first order from a selector.
func (r *retry) checkNewcomers(p *operator.Plane, s *Submission, machines []fanout.Machine) error {
	if s.Filter == nil {
		return nil
	}
	ordered := map[string]bool{}
	for _, id := range s.Machines {
		ordered[id] = true
	}
	var newcomers []*fanout.Machine
	for i, m := range machines {
		if !ordered[m.ID] {
			newcomers = append(newcomers, &machines[i])
		}
	}
	return fanout.LeaveOutUnmatched(p, s.Filter.Selector, newcomers)
}

// NoteUnsure names the machines that the round leaves out because their orders may have run.
func (r *retry) NoteUnsure(c *command.Call) {
	if len(r.unsure) > 0 {
		slices.SortFunc(r.unsure, nameset.Compare)
		c.Notef("fleet: left out, because the order may have run before the plane was restored: %s", view.Names(r.unsure))
		c.Notef("fleet: try again when they have answered, or repeat the order on one of them with fleet order retry MACHINE/%s", r.batch.ID)
	}
}

// askedByMachine is the number of machines up to which NoteLater asks for the orders of each instead of listing all.
const askedByMachine = 10

// NoteLater names the later batches that have run on the machines of the round, because the retry may overwrite their
// work.
func (r *retry) NoteLater(ctx context.Context, c *command.Call, client Results) error {
	filters := []wire.OrderFilter{{Since: r.batch.SubmittedAt}}
	if len(r.again) <= askedByMachine {
		filters = nil
		for machine := range r.again {
			filters = append(filters, wire.OrderFilter{Machine: machine, Since: r.batch.SubmittedAt})
		}
	}
	latest := map[string]wire.OrderRecord{} // by machine
	for _, f := range filters {
		err := client.EachOrder(ctx, f, func(o wire.OrderRecord, _ int) error {
			_, retried := r.again[o.Machine]
			_, found := latest[o.Machine] // the list begins with the latest order
			own := o.Batch == r.batch.ID && o.Submitter == r.batch.Submitter
			if retried && !found && !own && o.StartedAt != nil {
				latest[o.Machine] = o
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	machines := map[string][]string{} // by batch
	for _, o := range latest {
		name := o.Submitter + ":" + cmp.Or(o.Batch, o.ID)
		machines[name] = append(machines[name], view.MachineName(o.MachineName, o.Machine))
	}
	for _, name := range slices.Sorted(maps.Keys(machines)) {
		slices.SortFunc(machines[name], nameset.Compare)
		c.Notef("fleet: warning: the later batch %s has run on %s; this retry runs after it", name, view.Names(machines[name]))
	}
	return nil
}
