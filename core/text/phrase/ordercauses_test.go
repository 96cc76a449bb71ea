package phrase

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestWaitNamesItsCause(t *testing.T) {
	order := wire.OrderRecord{ID: "patch", Submitter: "dana", Window: "02:00-04:00"}
	for reason, want := range map[string]string{
		wire.OrderWaitsBatchPaused: "a machine went silent",
		wire.OrderWaitsCanary:      "fleet order show dana:patch",
		wire.OrderNotBefore:        "scheduled to start later",
		wire.OrderOutsideWindow:    "window, 02:00-04:00",
	} {
		if got := WaitReasonStep(order, reason, "box").Sentence(); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q in it", reason, got, want)
		}
	}
}
