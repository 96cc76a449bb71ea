package follow

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
)

// checkedIn is a plane whose machines checked in 18 seconds ago.
type checkedIn struct{}

func (checkedIn) Machine(context.Context, string) (wire.Machine, error) {
	var row wire.Machine
	row.IntervalS = 30
	row.LastCheckAgeS = new(18.0)
	return row, nil
}

func TestWatchShowsNextCheckInOnce(t *testing.T) {
	for _, tc := range []struct {
		name, waitsFor   string
		isTerminal, json bool
		want             int
	}{
		{name: "terminal", waitsFor: wire.OrderWaitsCheck, isTerminal: true, want: 1},
		{name: "script", waitsFor: wire.OrderWaitsCheck},
		{name: "JSON", waitsFor: wire.OrderWaitsCheck, isTerminal: true, json: true},
		{name: "behind another order", waitsFor: wire.OrderWaitsTurn, isTerminal: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeFleet(tc.waitsFor)
			members := []batch.Member{{Machine: lookup.Machine{ID: "m0", Name: "m0"}, Order: f.orders[0]}}
			f.after(12*time.Second, func() { f.end(0, 0) })
			var screen strings.Builder
			c := &command.Call{Stdout: command.NewText(io.Discard), Stderr: command.NewText(&screen), Getenv: func(string) string { return "" }, JSON: tc.json}
			if tc.isTerminal {
				c.Stderr = command.NewText(terminal{&screen})
			}
			w := Watch{Plane: f, Machines: checkedIn{}, Batch: "b", Report: NewReport(factory.CallOf(c), MachinesOf(members), false, false)}
			if err := w.Run(t.Context(), members); err != nil {
				t.Error(err)
			}
			if got := strings.Count(screen.String(), "waiting for m0 to fetch the order (next check-in in 12 s)"); got != tc.want {
				t.Errorf("%s: the note appears %d times, want %d: %q", tc.name, got, tc.want, screen.String())
			}
		})
	}
}
