package batch

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// IDFormatHelp describes a valid ID of an order or a batch.
const IDFormatHelp = "it must have 1 to 64 characters of A-Z a-z 0-9 . _ - and begin with a letter or digit"

// OrderRef is a parsed ORDER argument, which has the form [MACHINE/][USER:]ID.
type OrderRef struct{ Machine, Submitter, ID string }

// ParseOrderRef parses an ORDER argument.
func ParseOrderRef(word string) (OrderRef, error) {
	ref := OrderRef{ID: word}
	if machine, rest, named := strings.Cut(ref.ID, "/"); named {
		if err := lookup.CheckNameOrID(machine); err != nil {
			return ref, err
		}
		ref.Machine = machine
		ref.ID = rest
	}

	if person, rest, named := strings.Cut(ref.ID, ":"); named {
		if err := wire.CheckName(person); err != nil {
			return ref, fault.Usagef("invalid user name %q: %s", person, err)
		}
		ref.Submitter = person
		ref.ID = rest
	}

	if !wire.IsOrderID(ref.ID) {
		return ref, fault.Usagef("invalid order ID %q: %s", ref.ID, IDFormatHelp)
	}

	return ref, nil
}

// Finder finds the orders that an ORDER argument names.
type Finder struct {
	Plane           *localstate.Plane
	Client          *planeclient.Client
	Store           *Store
	VerifyingClient VerifyingClient
	Progress        Printer
	// CachedCallerName caches the result of CallerName. A caller that already knows the name can set it to save a request.
	CachedCallerName string
}

// NewFinder returns a Finder for a plane.
func NewFinder(p *localstate.Plane, client *planeclient.Client, progress Printer) *Finder {
	results := NewVerifyingClient(p, client)
	return &Finder{Plane: p, Client: client, Store: results.store, VerifyingClient: results, Progress: progress}
}

// CallerName returns the user name under which the plane stores the caller's orders. For a token, that is the token's
// owner.
func (f *Finder) CallerName(ctx context.Context) (string, error) {
	if f.CachedCallerName != "" {
		return f.CachedCallerName, nil
	}
	who, err := f.Client.Whoami(ctx)
	f.CachedCallerName = cmp.Or(who.ActsForPerson, who.Name)
	return f.CachedCallerName, err
}

// FoundOrders holds the orders that an ORDER argument refers to.
type FoundOrders struct {
	// OrderArg is the ORDER argument to use for these orders in hints.
	OrderArg string
	// Batch is nil if the argument names one machine's order, or orders that were not submitted as a batch.
	Batch *wire.Batch
	// Orders has one order per machine, sorted by machine name. Argv is filled in if this workstation has a record of
	// the command.
	Orders []wire.OrderRecord
	// TreatAsBatch makes IsSingleOrder return false even if there is only one order, so that it is treated as a batch.
	TreatAsBatch bool
}

// IsSingleOrder reports whether the argument stands for exactly one order.
func (f *FoundOrders) IsSingleOrder() bool { return len(f.Orders) == 1 && !f.TreatAsBatch }

// Find looks up an ORDER argument.
func (f *Finder) Find(ctx context.Context, word string) (*FoundOrders, error) {
	ref, err := ParseOrderRef(word)
	if err != nil {
		return nil, err
	}

	found := &FoundOrders{OrderArg: word}
	if ref.Machine != "" {
		o, err := f.FindOnMachine(ctx, ref)
		if err != nil {
			return nil, err
		}
		found.Orders = []wire.OrderRecord{o}
	} else if found.Batch, found.Orders, err = f.findOnAllMachines(ctx, ref); err != nil {
		return nil, err
	}

	slices.SortFunc(found.Orders, func(a, b wire.OrderRecord) int {
		return cmp.Or(nameset.CompareNatural(a.MachineName, b.MachineName), strings.Compare(a.Machine, b.Machine))
	})

	local := f.Store.IndexRecords()
	for i, o := range found.Orders {
		found.Orders[i].Argv = local.Command(o)
	}

	return found, nil
}

// MachinesOfOrders returns the machine of each order, with its link.
func (f *Finder) MachinesOfOrders(orders []wire.OrderRecord) ([]lookup.Machine, error) {
	machines := make([]wire.MachineSortKey, len(orders))
	for i, o := range orders {
		machines[i] = wire.MachineSortKey{Name: o.MachineName, ID: o.Machine}
	}
	return lookup.WithLinks(f.Plane, machines)
}

// findOnAllMachines returns the batch that a reference names with its current orders, or else the orders with that ID.
func (f *Finder) findOnAllMachines(ctx context.Context, ref OrderRef) (*wire.Batch, []wire.OrderRecord, error) {
	batch, err := f.FindBatch(ctx, ref)
	if err != nil {
		return nil, nil, err
	}

	if batch != nil {
		orders, err := f.VerifyingClient.Orders(ctx, wire.OrderFilter{BatchID: batch.ID, Submitter: batch.Submitter})
		return batch, orders, err
	}

	orders, err := f.VerifyingClient.Orders(ctx, wire.OrderFilter{ID: ref.ID, Submitter: ref.Submitter})
	if err != nil {
		return nil, nil, err
	}
	if len(orders) == 0 {
		return nil, nil, fault.New(fault.NotFound, wire.CodeNotFound, "no order %q", ref.ID).WithSteps(remedy.Inspect("to list the orders", "order", "ls"))
	}

	orders, err = f.filterToIntendedSubmitter(ctx, ref, orders)
	return nil, orders, err
}

// FindBatch returns the batch that a reference names, or nil if there is none.
func (f *Finder) FindBatch(ctx context.Context, ref OrderRef) (*wire.Batch, error) {
	batches, err := f.Client.BatchesWithID(ctx, ref.ID)
	if err != nil {
		return nil, err
	}

	var submitters []string
	for _, b := range batches {
		submitters = append(submitters, b.Submitter)
	}

	if i := slices.IndexFunc(batches, func(b wire.Batch) bool {
		return wire.ActorName(b.Actor, b.Submitter) == ref.Submitter
	}); i >= 0 && !slices.Contains(submitters, ref.Submitter) {
		return &batches[i], nil // ref.Submitter names a job, not the user who owns the batch
	}

	submitter, err := f.chooseSubmitter(ctx, ref, submitters)
	if i := slices.Index(submitters, submitter); err == nil && i >= 0 {
		return &batches[i], nil
	}

	return nil, err
}

// BatchOwner returns the user who owns the batch that a reference names. That differs from ref.Submitter if ref.Submitter is
// empty or is the name of a job. If there is no such batch, it returns ref.Submitter.
func (f *Finder) BatchOwner(ctx context.Context, ref OrderRef) (string, error) {
	batch, err := f.FindBatch(ctx, ref)
	if batch == nil {
		return ref.Submitter, err
	}
	return batch.Submitter, nil
}

// filterToIntendedSubmitter keeps only the orders from the user whom the reference means. Different users can submit orders
// with the same ID.
func (f *Finder) filterToIntendedSubmitter(ctx context.Context, ref OrderRef, orders []wire.OrderRecord) ([]wire.OrderRecord, error) {
	var submitters []string
	for _, o := range orders {
		submitters = append(submitters, o.Submitter)
	}
	submitter, err := f.chooseSubmitter(ctx, ref, submitters)
	return slices.DeleteFunc(orders, func(o wire.OrderRecord) bool { return o.Submitter != submitter }), err
}

// chooseSubmitter decides whose order or batch a reference means: the user that it names, or else the only submitter,
// or else the caller. Otherwise the reference is ambiguous.
func (f *Finder) chooseSubmitter(ctx context.Context, ref OrderRef, submitters []string) (string, error) {
	submitters = slices.Compact(slices.Sorted(slices.Values(submitters)))
	switch {
	case ref.Submitter != "" || len(submitters) == 0:
		return ref.Submitter, nil
	case len(submitters) == 1:
		return submitters[0], nil
	}

	caller, err := f.CallerName(ctx)
	if err != nil || slices.Contains(submitters, caller) {
		return caller, err
	}

	example := submitters[0] + ":" + ref.ID
	if ref.Machine != "" {
		example = ref.Machine + "/" + example
	}

	return "", fault.New(fault.Usage, "ambiguous", "%d users have submitted %q: %s", len(submitters), ref.ID, phrase.JoinNamesTruncated(submitters)).
		WithSteps(remedy.Fix("specify the user too, for example " + printable.ShellCommand(example)))
}

// FindOnMachine returns the order that MACHINE/ID names: the machine's current order in a batch with this ID, or else its
// order with this ID.
func (f *Finder) FindOnMachine(ctx context.Context, ref OrderRef) (wire.OrderRecord, error) {
	machine, err := f.ResolveMachineID(ctx, ref.Machine)
	if err != nil {
		return wire.OrderRecord{}, err
	}

	if ref.Submitter != "" {
		if ref.Submitter, err = f.BatchOwner(ctx, ref); err != nil {
			return wire.OrderRecord{}, err
		}
	}

	exact, exactErr := f.VerifyingClient.Order(ctx, machine, ref.ID)
	if exactErr != nil && fault.Of(exactErr).ExitStatus != fault.NotFound {
		return exact, exactErr
	}
	if exactErr == nil && ref.Submitter != "" && exact.Submitter != ref.Submitter {
		exactErr = fault.New(fault.NotFound, wire.CodeNotFound, "%s has no order %q from %s", ref.Machine, ref.ID, ref.Submitter)
	}
	if exactErr == nil && exact.Batch != ref.ID {
		return exact, nil
	}

	current, err := f.VerifyingClient.Orders(ctx, wire.OrderFilter{MachineID: machine, BatchID: ref.ID, Submitter: ref.Submitter})
	if err != nil {
		return exact, err
	}

	current, err = f.filterToIntendedSubmitter(ctx, ref, current)
	if err != nil {
		return exact, err
	}
	if len(current) == 0 {
		return exact, exactErr
	}

	return current[0], nil
}

// BatchSummary returns the found orders as a wire.Batch for printing. It recomputes the counts from the orders rather than
// using the plane's, so that the two always agree.
func (f *Finder) BatchSummary(found *FoundOrders) wire.Batch {
	var b wire.Batch
	if found.Batch != nil {
		b = *found.Batch
	} else {
		b = synthesizeBatch(found.Orders)
	}

	b.Schema = wire.SchemaBatch
	b.Orders = found.Orders
	b.Counts = countOrders(found.Orders)
	b.Argv = nil
	b.ScriptName = ""

	differs := func(o wire.OrderRecord) bool { return !slices.Equal(o.Argv, b.Orders[0].Argv) }
	if len(b.Orders) > 0 && !slices.ContainsFunc(b.Orders, differs) {
		b.Argv = b.Orders[0].Argv
		if s := f.Store.IndexRecords().OfOrder(b.Orders[0]); s != nil && len(s.Work.Script) > 0 {
			b.ScriptName = string(s.Work.Argv[0])
		}
	}

	return b
}

// synthesizeBatch builds a wire.Batch for orders that share an ID and a submitter, but were not submitted as a batch.
func synthesizeBatch(orders []wire.OrderRecord) wire.Batch {
	first := slices.MinFunc(orders, func(a, b wire.OrderRecord) int { return a.SubmittedAt.Compare(b.SubmittedAt.Time) })
	b := wire.Batch{ID: first.ID, Submitter: first.Submitter, State: wire.BatchDone, Size: len(orders), SubmittedAt: first.SubmittedAt}
	for _, o := range orders {
		if o.EndedAt == nil {
			b.State = wire.BatchActive
			b.EndedAt = nil
			break
		}
		if b.EndedAt == nil || o.EndedAt.After(b.EndedAt.Time) {
			b.EndedAt = o.EndedAt
		}
	}

	return b
}

func countOrders(orders []wire.OrderRecord) wire.BatchCounts {
	n := wire.BatchCounts{All: len(orders), States: map[string]int{}, ByExitCode: map[int]int{}}
	for _, o := range orders {
		n.States[o.State]++
		if o.State == wire.OrderDone && o.Exit != nil {
			n.ByExitCode[*o.Exit]++
		}

		switch {
		case o.Succeeded():
			n.Succeeded++
		case o.Failed():
			n.Failed++
		case o.Silent:
			n.Silent++
		}
	}

	return n
}
