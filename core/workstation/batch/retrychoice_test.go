package batch

import (
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// localSource returns a local record with this name, for the orders "o" of these machines.
func localSource(name string, machines ...string) *retrySource {
	return newRetrySource(&Submission{FirstRoundOrderID: name, OrderID: "o", OrderedMachineIDs: machines}, LocalFiles{}, nil)
}

// teamSource is like localSource, for a record that says that it was signed this long before noon.
func teamSource(name string, age time.Duration, machine string) *retrySource {
	m := &teamRecord{orderDigestByMachine: map[string]string{machine: "digest"}}
	m.Submission = Submission{FirstRoundOrderID: name, OrderID: "o", SubmittedAt: noon.Add(-age), OrderedMachineIDs: []string{machine}}
	return newRetrySource(&m.Submission, LocalFiles{}, m)
}

// chosen returns the choice as MACHINE=RECORD, and "?" before an unsure machine, or else the code of the error.
func chosen(n *RetryScope, records retrySources) string {
	choice, err := chooseRetryMachines(n, records)
	if err != nil {
		return fault.CodeOf(err)
	}

	var words []string
	for from, machines := range choice.machinesBySource {
		for _, m := range machines {
			words = append(words, m.ID+"="+from.FirstRoundOrderID)
		}
	}

	for _, name := range choice.skippedUnknownOutcome {
		words = append(words, "?"+name)
	}

	slices.Sort(words)
	return strings.Join(words, " ")
}

// namedBatch returns a batch with one order, on the machine "a". "single" stands for MACHINE/ID.
func namedBatch(o wire.OrderRecord, single bool) *RetryScope {
	o.ID = "o"
	o.Machine = "a"
	o.MachineName = "a"
	whole := &FoundOrders{Batch: new(wire.Batch), Orders: []wire.OrderRecord{o}}
	if single {
		return &RetryScope{wholeBatch: whole, selected: &FoundOrders{Orders: whole.Orders}}
	}
	return &RetryScope{wholeBatch: whole, selected: whole}
}

var failedOrder = wire.OrderRecord{State: wire.OrderDone, Exit: new(1)}

func TestWhichOrdersRetryRepeats(t *testing.T) {
	restored := wire.OrderRecord{State: wire.OrderInterrupted, Code: wire.OrderPlaneRestored}
	for name, c := range map[string]struct {
		order             wire.OrderRecord
		single, cancelled bool
		want              string
	}{
		"success":             {order: wire.OrderRecord{State: wire.OrderDone, Exit: new(0)}},
		"waiting":             {order: wire.OrderRecord{State: wire.OrderWaiting}},
		"running":             {order: wire.OrderRecord{State: wire.OrderRunning}},
		"failure":             {order: failedOrder, want: "a=own"},
		"refused":             {order: wire.OrderRecord{State: wire.OrderRefused}, want: "a=own"},
		"retried already":     {order: wire.OrderRecord{State: wire.OrderDone, Exit: new(1), WasRetried: true}},
		"cancelled by pacing": {order: wire.OrderRecord{State: wire.OrderCancelled, Code: wire.OrderBatchFailed}, want: "a=own"},
		"cancelled by person": {order: wire.OrderRecord{State: wire.OrderCancelled}},
		"with --cancelled":    {order: wire.OrderRecord{State: wire.OrderCancelled}, cancelled: true, want: "a=own"},
		"deleted machine":     {order: wire.OrderRecord{State: wire.OrderInterrupted, Code: wire.OrderMachineDeleted}, cancelled: true},
		"may have run":        {order: restored, want: "?a"},
		"may have run, named": {order: restored, single: true, want: "a=own"},
	} {
		n := namedBatch(c.order, c.single)
		n.WithCancelled = c.cancelled
		if got := chosen(n, retrySources{local: []*retrySource{localSource("own", "a")}}); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestWhichRecordRetryUses(t *testing.T) { // R52
	otherRound := localSource("other", "a")
	otherRound.OrderID = "o.r1"
	missing := localSource("missing", "a")
	missing.MissedMachines = []wire.MachineSortKey{{ID: "b"}}
	selecting := func(name string) *retrySource {
		from := localSource(name)
		from.matchingMachines = []wire.MachineSortKey{{ID: "a"}, {ID: "b"}, {ID: "c"}}
		return from
	}

	for name, c := range map[string]struct {
		local, team []*retrySource
		single      bool
		want        string
	}{
		"none":                    {local: []*retrySource{localSource("own", "b")}, team: []*retrySource{teamSource("team", 0, "b")}, want: "no_record"},
		"latest local":            {local: []*retrySource{localSource("old", "a"), localSource("new", "a")}, want: "a=new"},
		"same order first":        {local: []*retrySource{localSource("same", "a"), otherRound}, want: "a=same"},
		"local before team":       {local: []*retrySource{otherRound}, team: []*retrySource{teamSource("team", 0, "a")}, want: "a=other"},
		"first stored, not dated": {team: []*retrySource{teamSource("first", 0, "a"), teamSource("backdated", time.Hour, "a")}, want: "a=first"},
		"missed machine":          {local: []*retrySource{missing}, want: "a=missing b=missing"},
		"one machine is named":    {local: []*retrySource{missing}, single: true, want: "a=missing"},
		"new machines":            {local: []*retrySource{missing, selecting("old"), selecting("new")}, want: "a=missing b=missing c=new"},
	} {
		if got := chosen(namedBatch(failedOrder, c.single), retrySources{c.local, c.team}); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
