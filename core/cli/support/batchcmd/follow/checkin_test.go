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
)

// checkedIn is a plane whose machines checked in 18 seconds ago.
type checkedIn struct{}

func (checkedIn) MachineAndPollInterval(context.Context, string) (wire.Machine, time.Duration, error) {
	var row wire.Machine
	row.IntervalS = 30
	row.LastCheckAgeS = new(18.0)
	return row, 0, nil
}

func TestWatchShowsNextCheckInOnce(t *testing.T) {
	for _, tc := range []struct {
		name, waitsFor   string
		isTerminal, json bool
		isPrompt         bool
		want             int
	}{
		{name: "terminal", waitsFor: wire.OrderWaitsCheckIn, isTerminal: true, want: 1},
		{name: "machine responds", waitsFor: wire.OrderWaitsCheckIn, isTerminal: true, isPrompt: true},
		{name: "script", waitsFor: wire.OrderWaitsCheckIn},
		{name: "JSON", waitsFor: wire.OrderWaitsCheckIn, isTerminal: true, json: true},
		{name: "behind another order", waitsFor: wire.OrderWaitsTurn, isTerminal: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeFleet(tc.waitsFor)
			targets := []batch.Target{{ID: "m0", Name: "m0", Order: f.orders[0]}}
			wait := 12 * time.Second
			if tc.isPrompt {
				wait = MentionCheckInAfter - time.Millisecond
			}
			f.after(wait, func() { f.end(0, 0) })
			var screen strings.Builder
			c := &command.Call{Stdout: command.NewText(io.Discard), Stderr: command.NewText(&screen), Getenv: func(string) string { return "" }, JSON: tc.json}
			if tc.isTerminal {
				c.Stderr = command.NewText(terminal{&screen})
			}

			w := Watch{Plane: f, CheckIns: checkedIn{}, BatchName: "b", Report: NewReport(factory.CallOf(c), MachinesOf(targets), false, false)}
			if err := w.Run(t.Context(), targets); err != nil {
				t.Error(err)
			}

			if got := strings.Count(screen.String(), "waiting for m0 to fetch the order (next check-in in 12 s)"); got != tc.want {
				t.Errorf("%s: the note appears %d times, want %d: %q", tc.name, got, tc.want, screen.String())
			}
		})
	}
}

func TestNoteNamesEarlierOfPollAndCheckIn(t *testing.T) {
	row := wire.Machine{IntervalS: 30, LastCheckAgeS: new(26.0)}
	for interval, want := range map[time.Duration]string{
		0:               "next check-in in 4 s",
		2 * time.Second: "next poll within 2 s",
		5 * time.Second: "next check-in in 4 s",
	} {
		if got := DescribeNextCheckIn(row, interval); got != want {
			t.Errorf("polling every %v: got %q, want %q", interval, got, want)
		}
	}
}
