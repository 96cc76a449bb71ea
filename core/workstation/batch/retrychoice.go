package batch

import (
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
)

// This file decides which machines a retry covers, and which command each gets. Apart from FindNamed, it does no I/O.

// Named is what the user asked to retry: a whole batch, or one machine's order in it.
type Named struct {
	// WithCancelled makes the retry include orders that a user cancelled.
	WithCancelled bool

	found, whole *Found
}

// Batch returns the whole batch.
func (n *Named) Batch() *wire.Batch { return n.whole.Batch }

// Orders returns the orders that the argument names.
func (n *Named) Orders() []wire.OrderRecord { return n.found.Orders }

// FindNamed looks up the ORDER argument of fleet order retry, together with the batch that it belongs to.
func (f *Finder) FindNamed(ctx context.Context, word string) (*Named, error) {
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
		return nil, fault.New(fault.Refused, planeclient.CodeNoBatches,
			"cannot retry %s because the plane did not support batches when it was submitted", word).
			WithSteps(remedy.Fix("submit the command again with a different --id"))
	}

	return &Named{found: found, whole: whole}, nil
}

func wasWithdrawn(o wire.OrderRecord) bool {
	return !o.Retried && o.State == wire.OrderCancelled && o.Code == ""
}

// Repeats reports whether a retry repeats the order.
func (n *Named) Repeats(o wire.OrderRecord) bool {
	return needsRetry(o) || (n.WithCancelled && wasWithdrawn(o))
}

func needsRetry(o wire.OrderRecord) bool {
	return !o.Retried && o.Code != wire.OrderMachineDeleted &&
		(o.Failed() || NotBegun(o) != nil || o.MayHaveRun() || o.Code == wire.OrderNotRun)
}

// LeavesOutCancelled reports whether a retry leaves out orders that a user has cancelled.
func (n *Named) LeavesOutCancelled() bool {
	return !n.WithCancelled && slices.ContainsFunc(n.Orders(), wasWithdrawn)
}

// source is a local or team record from which a retry can take its command.
type source struct {
	*Submission
	files   LocalFiles      // only a local record has them
	team    *teamRecord     // nil for a local record
	ordered map[string]bool // Submission.Machines
	// matching has the machines that match Submission.Filter now. It is empty unless the retry adds new machines.
	matching []wire.MachineSortKey
}

func newSource(s *Submission, files LocalFiles, team *teamRecord) *source {
	from := &source{Submission: s, files: files, team: team, ordered: map[string]bool{}}
	for _, id := range s.Machines {
		from.ordered[id] = true
	}
	return from
}

// sources are the records of one batch.
type sources struct {
	local []*source // this workstation's, the oldest first
	team  []*source // the team's, in the sequence in which the depot got them
}

// all returns the records in increasing priority: the team's from oldest to newest, then the local ones.
func (s sources) all() []*source {
	byAge := slices.SortedStableFunc(slices.Values(s.team), func(x, y *source) int { return x.At.Compare(y.At) })
	return append(byAge, s.local...)
}

// ofOrder returns the record from which to retry an order, or nil. It prefers the local record of that exact order,
// then the latest local record for the machine, and only then the team's. So even after a colleague's retry, users
// repeat their own command.
func (s sources) ofOrder(o wire.OrderRecord) *source {
	var latest *source
	for _, from := range slices.Backward(s.local) {
		switch {
		case !from.ordered[o.Machine]:
		case from.Order == o.ID:
			return from
		case latest == nil:
			latest = from
		}
	}

	if latest != nil {
		return latest
	}

	for _, from := range s.team {
		if from.team.describes(o) {
			return from
		}
	}

	return nil
}

// retryChoice is the result of chooseRetry.
type retryChoice struct {
	machines        map[*source][]wire.MachineSortKey // sorted; no machine is there twice
	existingTargets map[string]bool                   // the machines that are in the batch
	unsure          []string                          // the names of the machines on which the order may have run, sorted
}

// chooseRetry picks the machines for the next round: those whose orders need a retry, those that were selected but
// never got an order, and with --new, those that now match a selector. If several records list a machine, the latest
// one provides its command.
func chooseRetry(n *Named, records sources) (retryChoice, error) {
	choice := retryChoice{machines: map[*source][]wire.MachineSortKey{}, existingTargets: map[string]bool{}}
	for _, o := range n.whole.Orders {
		choice.existingTargets[o.Machine] = true
	}

	isWhole := n.found.Batch != nil
	for _, o := range n.Orders() {
		if o.MayHaveRun() && isWhole { // the user must retry such an order explicitly, as MACHINE/ID
			choice.unsure = append(choice.unsure, phrase.MachineName(o.MachineName, o.Machine))
			continue
		}

		if !n.Repeats(o) {
			continue
		}

		from := records.ofOrder(o)
		if from == nil {
			return choice, errNotRecorded(n.Batch(), "the order "+phrase.OrderName(o))
		}
		choice.machines[from] = append(choice.machines[from], wire.MachineSortKey{Name: o.MachineName, ID: o.Machine})
	}

	choice.addOutsiders(records.all(), isWhole)
	for _, machines := range choice.machines {
		slices.SortFunc(machines, wire.MachineSortKey.Compare)
	}

	slices.SortFunc(choice.unsure, nameset.Compare)
	return choice, nil
}

// addOutsiders adds machines that have no order in the batch yet. If "withMissed" is set, it first adds those that an
// earlier round selected but could not send an order. It then adds those that newly match a record's selector.
func (choice *retryChoice) addOutsiders(records []*source, withMissed bool) {
	taken := maps.Clone(choice.existingTargets)
	add := func(from *source, machines []wire.MachineSortKey) {
		for _, m := range machines {
			if !taken[m.ID] {
				taken[m.ID] = true
				choice.machines[from] = append(choice.machines[from], m)
			}
		}
	}

	for _, from := range slices.Backward(records) {
		if withMissed {
			add(from, from.Missed)
		}
	}

	for _, from := range slices.Backward(records) {
		add(from, from.matching)
	}
}

func errNotRecorded(b *wire.Batch, what string) error {
	return fault.New(fault.NotFound, "no_record", "this workstation has no saved command for %s", what).
		WithSteps(remedy.Fix("on the workstation that submitted it at "+b.SubmittedAt.Display()+", which keeps the command for 30 days", "order", "retry", b.ID))
}
