package follow

import (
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

func TestStatusLineShowsProgressTimeAndPhases(t *testing.T) {
	open := []wire.OrderRecord{{State: wire.OrderWaiting}, {Phase: wire.PhaseVerify}, {Phase: wire.PhaseVerify}, {Phase: wire.PhaseScript}}
	counts := map[string]int{}
	for _, o := range open {
		counts[describeActivity(o)]++
	}
	got := statusLine(wire.Summary{OK: 3, Failed: 1}, counts, 75500*time.Millisecond)
	if want := "[######      ] 4/8  1m15s  1 failed, 1 running, 2 verifying, 1 waiting"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOnlyRoutineNotesAreHidden(t *testing.T) {
	for line, want := range map[string]bool{
		"agentd: verifying the change\n":                                     true,
		"agentd: soaking for 2m0s\n":                                         true,
		"agentd: undoing the change\n":                                       false,
		"agentd: the machine has booted, so the verification begins again\n": false,
		"no line break agentd: verifying the change\n":                       false,
	} {
		if routineNote.MatchString(line) != want {
			t.Errorf("%q: hidden must be %v", line, want)
		}
	}
}

// terminal passes for a terminal of 80 columns.
type terminal struct{ io.Writer }

func (terminal) TerminalWidth() int { return 80 }

// watchOne returns what a terminal gets while fleet follows one named machine, which verifies from its second second on.
func watchOne(t *testing.T, isPiped bool) (shown string) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeFleet(wire.OrderWaitsCheckIn)
		targets := []batch.Target{{ID: "m0", Name: "m0", Order: f.orders[0]}}
		f.after(time.Second, func() {
			f.orders[0].State = wire.OrderRunning
			f.orders[0].Phase = wire.PhaseVerify
		})

		f.after(4*time.Second, func() { f.end(0, 0) })
		var screen strings.Builder
		c := &command.Call{Stdout: command.NewText(terminal{&screen}), Stderr: command.NewText(terminal{&screen}), Getenv: func(string) string { return "" }}
		if isPiped {
			c.Stdout = command.NewText(io.Discard)
		}

		w := Watch{Plane: f, BatchName: "b", Report: NewReport(factory.CallOf(c), MachinesOf(targets), false, false)}
		if err := w.Run(t.Context(), targets); err != nil {
			t.Error(err)
		}
		shown = screen.String()
	})

	return shown
}

func TestOneMachineGetsStatusLine(t *testing.T) {
	shown := watchOne(t, false)
	for _, want := range []string{"[0s] m0: waiting", "[3s] m0: verifying", "\r\x1b[Kbatch b: 1 ok, 0 failed\n"} {
		if !strings.Contains(shown, want) {
			t.Errorf("want %q in %q", want, shown)
		}
	}
}

func TestOneMachineGetsNoStatusLineBesidePipe(t *testing.T) {
	if shown := watchOne(t, true); strings.Contains(shown, "\x1b") {
		t.Errorf("got %q", shown)
	}
}
