package phrase

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestRemedyLeavesNoUnexplainedWord(t *testing.T) {
	both := wire.Blocker{Remedy: "run fleet install HOST; without SSH, run the bundle"}
	for want, got := range map[string]string{
		"run fleet install dana@box; without SSH, run the bundle":                                     BlockerRemedyWithHost(both, "box", "dana@box"),
		"without SSH, run the bundle":                                                                 BlockerRemedyWithHost(both, "box", ""),
		"run fleet install HOST; without SSH, run the bundle (HOST is the machine's SSH destination)": BlockerRemedy(both, "box"),
		"fleet undrain box": BlockerRemedyWithHost(wire.Blocker{Remedy: "fleet undrain MACHINE"}, "box", ""),
	} {
		if got != "the machine suggests: "+want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
