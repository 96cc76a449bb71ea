package follow

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
)

// endless is an OutputSource that prints a line, and then waits for more.
type endless struct{}

func (endless) Reaches(lookup.Machine) bool { return true }

func (endless) Print(ctx context.Context, one *fanout.MachineCall, _ string) error {
	fmt.Fprintln(one.RawOut, "half")
	<-ctx.Done()
	return ctx.Err()
}

// abandoned returns the document that a watch of the batch "b" prints before end() fails.
func abandoned(t *testing.T, targets []batch.Target, end func(*Watch) error) (doc wire.Results) {
	t.Helper()
	var out bytes.Buffer
	c := &command.Call{Stdout: command.NewText(&out), Stderr: command.NewText(io.Discard), Getenv: func(string) string { return "" }}
	c.JSON = true

	if end(&Watch{BatchName: "b", Report: NewReport(factory.CallOf(c), MachinesOf(targets), true, false)}) == nil {
		t.Error("got no error")
	}
	if err := json.Unmarshal(out.Bytes(), &doc); err != nil || len(doc.Results) != len(targets) {
		t.Fatalf("got %s, error %v; want one document with a result for each machine", &out, err)
	}
	return doc
}

func TestInterruptMarksPartialOutput(t *testing.T) { // R59
	synctest.Test(t, func(t *testing.T) {
		f := newFakeFleet(present(1)...)
		f.end(0, 0)
		targets := []batch.Target{{ID: "m0", Name: "m0", Order: f.orders[0]}}

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		doc := abandoned(t, targets, func(w *Watch) error {
			w.Plane = f
			w.OutputSource = endless{}
			return w.Run(ctx, targets)
		})

		if got := doc.Results[0]; doc.BatchID != "b" || got.OutputMissing == nil || got.Stdout != "half\n" {
			t.Errorf("got %+v, want the batch, the output so far, and output_missing", doc)
		}
	})
}

func TestInterruptedResubmissionMarksMissingOutput(t *testing.T) { // R59
	f := newFakeFleet(present(1)...)
	f.end(0, 0)
	targets := []batch.Target{
		{ID: "m0", Name: "m0", Order: f.orders[0]},
		{ID: "m1", Name: "m1", Order: wire.OrderRecord{ID: "b", Machine: "m1", State: wire.OrderWaiting}},
	}

	doc := abandoned(t, targets, func(w *Watch) error { return w.ReportAbandoned(targets, context.Canceled) })
	if doc.Results[0].OutputMissing == nil || doc.Results[1].OutputMissing != nil {
		t.Errorf("got %+v, want output_missing only for the finished order", doc)
	}
}

func TestInterruptNamesOnlySubmittedBatch(t *testing.T) { // R59
	unsent := batch.Target{ID: "m0", Name: "m0", Err: context.Canceled}
	queued := batch.Target{ID: "m1", Name: "m1", Order: wire.OrderRecord{ID: "b", Machine: "m1", State: wire.OrderWaiting}}

	for _, c := range []struct {
		name    string
		targets []batch.Target
		batch   string
		waiting int
	}{
		{"nothing was sent", []batch.Target{unsent}, "", 0},
		{"a part was sent", []batch.Target{unsent, queued}, "b", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			doc := abandoned(t, c.targets, func(w *Watch) error { return w.ReportAbandoned(c.targets, context.Canceled) })
			if doc.BatchID != c.batch || doc.Waiting != c.waiting || doc.Results[0].Status != wire.StatusNotBegun {
				t.Errorf("got %+v, want batch %q, %d waiting, and m0 not begun", doc, c.batch, c.waiting)
			}
		})
	}
}

func TestJSONWatchReportsOutageOfPlaneUnlessQuiet(t *testing.T) {
	for _, quiet := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeFleet(present(1)...)
			f.down = true
			var notes bytes.Buffer
			c := &command.Call{Stdout: command.NewText(io.Discard), Stderr: command.NewText(&notes), Getenv: func(string) string { return "" }}
			c.JSON = true

			targets := []batch.Target{{ID: f.orders[0].Machine, Order: f.orders[0]}}
			w := Watch{Plane: f, Report: NewReport(factory.CallOf(c), MachinesOf(targets), true, false)}
			if quiet {
				w.Report.SetQuiet()
			}

			if err := w.newRun(targets).follower.pollOnce(t.Context()); err != nil || strings.Contains(notes.String(), "trying again") == quiet {
				t.Errorf("quiet %t: got %q, error %v; want a note unless quiet", quiet, &notes, err)
			}
		})
	}
}
