package order

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestOutputNamesTheMissingAddress(t *testing.T) {
	noLink := fault.New(fault.NotFound, "no_destination", "no SSH destination is known")
	err := outputReader{depot: new(localstate.Depot)}.explainOutputError(noLink, new(fanout.MachineCall), "o_1")
	if hint := fault.Of(err).Hint; !strings.Contains(hint, "host audience") {
		t.Errorf("the hint does not say how to get the address: %q", hint)
	}
}
