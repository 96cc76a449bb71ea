package relay

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

func kioskTarget() *relayTarget {
	return &relayTarget{opener: &opener{}, machine: kiosk, relay: &localstate.Relay{Machine: kiosk.ID, OrderID: "o_1"}}
}

func TestOnlyRelayThatRanOutIsReplaced(t *testing.T) { // R50
	exited := func(code int) wire.OrderRecord { return wire.OrderRecord{State: wire.OrderDone, Exit: &code} }
	refused := func(code string) wire.OrderRecord { return wire.OrderRecord{State: wire.OrderRefused, Code: code} }
	for _, tc := range []struct {
		order  wire.OrderRecord
		says   string
		ranOut bool
	}{
		{exited(0), "idle for five minutes", true},
		{exited(wire.ExitRelayNoDepot), "cannot reach the depot", true},
		{wire.OrderRecord{State: wire.OrderExpired}, "did not fetch", true},
		{wire.OrderRecord{State: wire.OrderInterrupted}, "shut down or crashed", true},
		{wire.OrderRecord{State: wire.OrderCancelled}, "a user cancelled it", false},
		{wire.OrderRecord{State: wire.OrderDone, Code: wire.OrderStopped, Exit: new(143)}, "a user cancelled it", false},
		{exited(wire.ExitRelayPin), "does not match the depot's pin", false},
		{exited(wire.ExitRelayRefused), "the depot refused the machine", false},
		{exited(wire.ExitRelayUntrusted), "no longer has full access", false},
		{exited(wire.ExitRelayStopped), "stopped the agent", false},
		{exited(1), "it failed on the machine", false},
		{refused(wire.OrderRelaysOff), "owner turned off", false},
		{refused(wire.OrderNotAllowed), "only a signer with full access", false},
		{refused(wire.OrderSignerUnknown), "signer_unknown", false},
	} {
		err := kioskTarget().endedOrderError(tc.order)
		if !isRelayEnded(err) || !strings.Contains(err.Error(), tc.says) {
			t.Errorf("got %q with code %s, want an ended relay and %q", err, codeOf(err), tc.says)
		}
		if isRelayExpired(err) != tc.ranOut {
			t.Errorf("%q: another relay may follow: %v, want %v", err, isRelayExpired(err), tc.ranOut)
		}
	}
}

func TestWaitEndsOnlyIfMachineIsAway(t *testing.T) {
	waiting := func(reasons ...string) wire.OrderRecord {
		return wire.OrderRecord{State: wire.OrderWaiting, WaitsFor: reasons}
	}

	for _, tc := range []struct {
		name     string
		order    wire.OrderRecord
		planeErr error
		says     string // "" if the command keeps waiting
	}{
		{name: "next check-in", order: waiting(wire.OrderWaitsCheckIn)},
		{name: "plane is down", planeErr: errPlaneDown},
		{name: "plane forgot an open relay", planeErr: fault.New(fault.NotFound, wire.CodeNotFound, "no such order")},
		{name: "absent", order: waiting(wire.Absent), says: "kiosk is absent"},
		{name: "never checked in", order: waiting(wire.Never), says: "kiosk has never checked in"},
		{name: "stopped", order: waiting(wire.OrderWaitsCheckIn, wire.LifecycleStopped), says: "kiosk is stopped"},
	} {
		err := kioskTarget().reasonToGiveUp(tc.order, tc.planeErr, false)
		if (err == nil) != (tc.says == "") || !strings.Contains(fmt.Sprint(err), tc.says) {
			t.Errorf("%s: got error %v, want %q", tc.name, err, tc.says)
		}
	}
}

func TestRenewalStopsOnlyIfRetryingIsPointless(t *testing.T) {
	old := kioskTarget()
	for _, tc := range []struct {
		name string
		err  error
		want string
	}{
		{"new relay ran out too", old.relayEndedError(errIdleOrExpired), wire.CodeNotAtDepot},
		{"plane is down", errPlaneDown, "plane_unreachable"},
		{"machine is absent", errMachineAbsent(kiosk, wire.Absent), wire.Absent},
		{"cancelled", old.relayEndedError(errors.New("a user cancelled it")), wire.CodeRelayEnded},
		{"login declined", errLoggedOut, wire.CodeRelayEnded},
		{"forbidden", errForbidden, wire.CodeRelayEnded},
	} {
		if got := codeOf(old.classifyRenewalError(tc.err)); got != tc.want {
			t.Errorf("%s: code is %s, want %s", tc.name, got, tc.want)
		}
	}
}

func TestNeedsLogin(t *testing.T) {
	for _, tc := range []struct {
		err  error
		want bool
	}{
		{nil, false},
		{errPlaneDown, false},
		{errLoggedOut, true},
		{fault.New(fault.NotFound, "no_destination", "cannot look up kiosk: %w", errLoggedOut), true},
	} {
		if got := needsLogin(tc.err); got != tc.want {
			t.Errorf("needsLogin(%v) = %v, want %v", tc.err, got, tc.want)
		}
	}
}
