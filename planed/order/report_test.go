package order

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestTerminatedOrderNeverSucceeds(t *testing.T) { // R43
	for code, want := range map[string]bool{"": true, wire.OrderStopped: false} {
		o := Order{State: wire.OrderRunning}
		o.ApplyReport(&wire.OrderReport{State: wire.OrderDone, Code: code, ExitCode: new(0)}, now)
		if o.Succeeded() != want {
			t.Errorf("code %q: got exit %d", code, *o.Exit)
		}
	}
}

func TestStartOfRelayIsAudited(t *testing.T) { // R50
	for _, relay := range []bool{false, true} {
		o := Order{State: wire.OrderClaimed, Extra: Extra{OpensRelay: relay}}
		_, events := o.ApplyReport(&wire.OrderReport{State: wire.OrderRunning}, now)
		if audited := len(events) == 1 && events[0].Action == "meeting.begin"; audited != relay {
			t.Errorf("relay %t: got %+v", relay, events)
		}
	}
}

func TestRelayPassesDrainAndBlocksNothing(t *testing.T) { // R50
	for _, relay := range []bool{false, true} {
		q := ruledQueue("claimed repair,alone")
		q[0].Extra.OpensRelay = relay
		if reasonBlocksOrder(wire.CodeDraining, q[0].Extra) == relay {
			t.Errorf("relay %t: a drain must hold only other orders", relay)
		}
		if got := NextToDeliver(q, holding(q, ""), now); (got == 1) != relay {
			t.Errorf("relay %t: entry %d is next", relay, got)
		}
	}
}
