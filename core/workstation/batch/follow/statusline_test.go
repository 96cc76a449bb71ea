package follow

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestStatusLineShowsProgressTimeAndPhases(t *testing.T) {
	open := []wire.OrderRecord{{State: wire.OrderWaiting}, {Phase: wire.PhaseVerify}, {Phase: wire.PhaseVerify}, {Phase: wire.PhaseScript}}
	counts := map[string]int{}
	for _, o := range open {
		counts[activity(o)]++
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
