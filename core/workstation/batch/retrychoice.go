package batch

import (
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
)

// This file decides which machines a retry covers, and which command each gets. Apart from FindRetryScope, it does no I/O.

// RetryScope is what the user asked to retry: a whole batch, or one machine's order in it.
type RetryScope struct {
	// WithCancelled makes the retry include orders that a user cancelled.
	WithCancelled bool

	selected, wholeBatch *FoundOrders
}

// Batch returns the whole batch.
func (s *RetryScope) Batch() *wire.Batch { return s.wholeBatch.Batch }

// Orders returns the orders that the argument names.
func (s *RetryScope) Orders() []wire.OrderRecord { return s.selected.Orders }

// FindRetryScope looks up the ORDER argument of fleet order retry, together with the batch that it belongs to.
func (f *Finder) FindRetryScope(ctx context.Context, word string) (*RetryScope, error) {
	found, err := f.Find(ctx, word)
	if err != nil {
		return nil, err
	}

	whole := found
	if found.Batch == nil && found.Orders[0].Batch != "" {
		if whole, err = f.Find(ctx, found.Orders[0].Submitter+":"+found.Orders[0].Batch); err != nil {
			return nil, err
		}
	}

	if whole.Batch == nil {
		return nil, fault.New(fault.Refused, "no_batches",
			"cannot retry %s because the plane did not support batches when it was submitted", word).
			WithSteps(remedy.Fix("submit the command again with a different --id"))
	}

	return &RetryScope{selected: found, wholeBatch: whole}, nil
}

func wasCancelledByUser(o wire.OrderRecord) bool {
	return !o.WasRetried && o.State == wire.OrderCancelled && o.Code == ""
}

// ShouldRetry reports whether a retry repeats the order.
func (s *RetryScope) ShouldRetry(o wire.OrderRecord) bool {
	if needsRetry(o) {
		return true
	}
	return s.WithCancelled && wasCancelledByUser(o)
}

func needsRetry(o wire.OrderRecord) bool {
	if o.WasRetried || o.Code == wire.OrderMachineDeleted {
		return false
	}
	wasSkipped := CancelledByFailuresError(o) != nil || o.Code == wire.OrderNotRun
	return o.Failed() || wasSkipped || o.OutcomeLostInRestore()
}

// HasSkippedCancelledOrders reports whether a retry leaves out orders that a user has cancelled.
func (s *RetryScope) HasSkippedCancelledOrders() bool {
	return !s.WithCancelled && slices.ContainsFunc(s.Orders(), wasCancelledByUser)
}

// retrySource is a local or team record from which a retry can take its command.
type retrySource struct {
	*Submission
	files             LocalFiles      // only a local record has them
	teamRecord        *teamRecord     // nil for a local record
	hasOrderByMachine map[string]bool // Submission.OrderedMachineIDs
	// matchingMachines has the machines that match Submission.Filter now. It is empty unless the retry adds new machines.
	matchingMachines []wire.MachineSortKey
}

func newRetrySource(s *Submission, files LocalFiles, team *teamRecord) *retrySource {
	from := &retrySource{Submission: s, files: files, teamRecord: team, hasOrderByMachine: map[string]bool{}}
	for _, id := range s.OrderedMachineIDs {
		from.hasOrderByMachine[id] = true
	}
	return from
}

// retrySources are the records of one batch.
type retrySources struct {
	local []*retrySource // this workstation's, the oldest first
	team  []*retrySource // the team's, in the sequence in which the depot got them
}

// all returns the records in increasing priority: the team's from oldest to newest, then the local ones.
func (s retrySources) all() []*retrySource {
	byAge := slices.SortedStableFunc(slices.Values(s.team), func(x, y *retrySource) int { return x.SubmittedAt.Compare(y.SubmittedAt) })
	return append(byAge, s.local...)
}

// ofOrder returns the record from which to retry an order, or nil. It prefers the local record of that exact order,
// then the latest local record for the machine, and only then the team's. So even after a colleague's retry, users
// repeat their own command.
func (s retrySources) ofOrder(o wire.OrderRecord) *retrySource {
	var latest *retrySource
	for _, from := range slices.Backward(s.local) {
		switch {
		case !from.hasOrderByMachine[o.Machine]:
		case from.OrderID == o.ID:
			return from
		case latest == nil:
			latest = from
		}
	}

	if latest != nil {
		return latest
	}

	for _, from := range s.team {
		if from.teamRecord.matchesOrderAndEvidence(o) {
			return from
		}
	}

	return nil
}

// retryChoice is the result of chooseRetryMachines.
type retryChoice struct {
	machinesBySource      map[*retrySource][]wire.MachineSortKey // sorted; no machine is there twice
	machinesInBatch       map[string]bool                        // the machines that are in the batch
	skippedUnknownOutcome []string                               // the names of the machines on which the order may have run, sorted
}

// chooseRetryMachines picks the machines for the next round: those whose orders need a retry, those that were selected but
// never got an order, and with --new, those that now match a selector. If several records list a machine, the latest
// one provides its command.
func chooseRetryMachines(n *RetryScope, records retrySources) (retryChoice, error) {
	choice := retryChoice{machinesBySource: map[*retrySource][]wire.MachineSortKey{}, machinesInBatch: map[string]bool{}}
	for _, o := range n.wholeBatch.Orders {
		choice.machinesInBatch[o.Machine] = true
	}

	isWhole := n.selected.Batch != nil
	for _, o := range n.Orders() {
		if o.OutcomeLostInRestore() && isWhole { // the user must retry such an order explicitly, as MACHINE/ID
			choice.skippedUnknownOutcome = append(choice.skippedUnknownOutcome, phrase.MachineNameOrID(o.MachineName, o.Machine))
			continue
		}

		if !n.ShouldRetry(o) {
			continue
		}

		from := records.ofOrder(o)
		if from == nil {
			return choice, errNotRecorded(n.Batch(), "the order "+phrase.QualifiedOrderID(o))
		}
		choice.machinesBySource[from] = append(choice.machinesBySource[from], wire.MachineSortKey{Name: o.MachineName, ID: o.Machine})
	}

	choice.addNewMachines(records.all(), isWhole)
	for _, machines := range choice.machinesBySource {
		slices.SortFunc(machines, wire.MachineSortKey.Compare)
	}

	slices.SortFunc(choice.skippedUnknownOutcome, nameset.CompareNatural)
	return choice, nil
}

// addNewMachines adds machines that have no order in the batch yet. If "withMissed" is set, it first adds those that an
// earlier round selected but could not send an order. It then adds those that newly match a record's selector.
func (choice *retryChoice) addNewMachines(records []*retrySource, withMissed bool) {
	taken := maps.Clone(choice.machinesInBatch)
	add := func(from *retrySource, machines []wire.MachineSortKey) {
		for _, m := range machines {
			if !taken[m.ID] {
				taken[m.ID] = true
				choice.machinesBySource[from] = append(choice.machinesBySource[from], m)
			}
		}
	}

	for _, from := range slices.Backward(records) {
		if withMissed {
			add(from, from.MissedMachines)
		}
	}

	for _, from := range slices.Backward(records) {
		add(from, from.matchingMachines)
	}
}

func errNotRecorded(b *wire.Batch, what string) error {
	return fault.New(fault.NotFound, "no_record", "this workstation has no saved command for %s", what).
		WithSteps(remedy.Fix("on the workstation that submitted it at "+b.SubmittedAt.DisplayLocal()+", which keeps the command for 30 days",
			"order", "retry", b.ID))
}
