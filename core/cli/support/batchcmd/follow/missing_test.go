package follow

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
)

var errDepotDown = fmt.Errorf("%w: connection refused", depot.ErrUnreachable)

func TestDepotIsTriedForAsLongAsOutputCanCome(t *testing.T) {
	for name, c := range map[string]struct {
		failure error
		runs    time.Duration
		want    string
	}{
		"outage while the order runs": {errDepotDown, time.Hour, "fleet: " + errDepotDown.Error() + "; trying again\none two"},
		"slow upload after its end":   {depot.ErrUploadInProgress, 0, "one two"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newShelf(t)
				s.lateBy = c.runs
				s.failure = c.failure
				if printed, err := s.print(0); printed != c.want || err != nil {
					t.Errorf("got %q, %v", printed, err)
				}
			})
		})
	}
}

// depotDown is an OutputSource whose depot does not come back.
type depotDown struct{}

func (depotDown) Reaches(lookup.Machine) bool                              { return true }
func (depotDown) Print(context.Context, *fanout.MachineCall, string) error { return errDepotDown }

func TestMissingOutputIsNamedWithCauseAndCommand(t *testing.T) {
	for asJSON, want := range map[bool]string{
		false: "fleet: m0: cannot get all of the output: " + errDepotDown.Error() + "\n  hint: to get it: fleet order output m0/b\n",
		true:  `"output_missing":{"code":"depot_unreachable"`,
	} {
		f := newFakeFleet(present(1)...)
		f.end(0, 0)
		var out bytes.Buffer
		c := &command.Call{Stdout: command.NewText(&out), Stderr: command.NewText(&out), Getenv: func(string) string { return "" }}
		c.JSONLines = asJSON
		targets := []batch.Target{{ID: "m0", Name: "m0", Order: f.orders[0]}}
		w := Watch{Plane: f, BatchName: "b", OutputSource: depotDown{}, Report: NewReport(factory.CallOf(c), MachinesOf(targets), true, false)}
		if err := w.Run(t.Context(), targets); err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("want %q, got %q and %v", want, out.String(), err)
		}
	}
}

func TestWatchShowsDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeFleet(present(1)...)
		for i, d := range []wire.OrderDownload{{ReceivedBytes: 2e6}, {ReceivedBytes: 2.1e6}, {ReceivedBytes: 2.1e6, StuckReason: wire.StuckSilent}} {
			f.after(time.Duration(i)*time.Minute, func() {
				d.SizeBytes = 5e6
				f.orders[0].State = wire.OrderRunning
				f.orders[0].DownloadProgress = &d
			})
		}

		f.after(time.Hour, func() { f.end(0, 0) })
		want := "fleet: m0: download 40% of 5.0 MB\n" +
			"fleet: m0: download 42% of 5.0 MB, stuck: depot_silent (the machine gets no response from the depot)\n"
		if r := f.watch(t.Context(), false); !strings.HasPrefix(r.errOut, want) {
			t.Errorf("got %q", r.errOut)
		}
	})
}

// gapThen is an OutputSource whose output is missing its first seven bytes, and ends with an error, which can be nil.
type gapThen struct{ err error }

func (gapThen) Reaches(lookup.Machine) bool { return true }

func (g gapThen) Print(_ context.Context, one *fanout.MachineCall, _ string) error {
	return cmp.Or(newOutputWriter(one, 0).write(depot.OutputPart{Offset: 7}), g.err)
}

func TestResultReportsGaps(t *testing.T) { // R39
	for code, source := range map[string]gapThen{CodeGaps: {}, "depot_unreachable": {errDepotDown}} {
		t.Run(code, func(t *testing.T) {
			f := newFakeFleet(present(1)...)
			f.end(0, 0)
			c := &command.Call{Stdout: command.NewText(io.Discard), Stderr: command.NewText(io.Discard), Getenv: func(string) string { return "" }}
			targets := []batch.Target{{ID: "m0", Name: "m0", Order: f.orders[0]}}
			w := Watch{Plane: f, BatchName: "b", OutputSource: source, Report: NewReport(factory.CallOf(c), MachinesOf(targets), true, false)}

			err := w.Run(t.Context(), targets)
			got := w.Report.Results()[0].OutputMissing
			if err != nil || got == nil || got.Code != code || got.LostBytes != 7 {
				t.Errorf("got %+v (%v), want code %s and 7 lost bytes", got, err, code)
			}
		})
	}
}
