package machine

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestWaitAsksAtGrowingIntervals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked, start := 0, time.Now()
		m := wire.Machine{ID: clitest.IDWeb, Name: "web", Presence: wire.Absent}
		fetch := func(context.Context) (wire.Machine, error) {
			asked++
			switch d := time.Since(start); {
			case d < time.Minute:
				return m, nil
			case d < 2*time.Minute:
				return m, fault.New(fault.Unreachable, "plane_unreachable", "no plane")
			}
			return wire.Machine{ID: clitest.IDWeb, Presence: wire.Present}, nil
		}

		got, err := planeops.PollUntil(t.Context(), m, statePredicates["present"], "present", 0, fetch)
		if err != nil || got.Presence != wire.Present || asked > 40 {
			t.Errorf("PollUntil: got %+v, error %v, asked %v; want Presence = wire.Present, asked at most 40 and no error", got, err, asked)
		}

		start = time.Now()
		_, err = planeops.PollUntil(t.Context(), m, statePredicates["stopped"], "stopped", 30*time.Second, fetch)
		if f := fault.Of(err); f == nil || f.ExitStatus != fault.NotYet || time.Since(start) != 30*time.Second {
			t.Errorf("PollUntil: got error %v, %v; want a timeout after 30s", err, time.Since(start))
		}

		// Simulate an interrupt: end the context with the cause context.Canceled. await must not report this as a
		// timeout.
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, context.Canceled)
		defer cancel()

		if _, err = planeops.PollUntil(ctx, m, statePredicates["stopped"], "stopped", time.Hour, fetch); fault.Of(err).ExitStatus == fault.NotYet {
			t.Errorf("PollUntil: got %v, want exit other than fault.NotYet", err)
		}

		gone := func(context.Context) (wire.Machine, error) {
			return m, fault.New(fault.NotFound, wire.CodeDeleted, "deleted")
		}
		if _, err = planeops.PollUntil(t.Context(), m, statePredicates["present"], "present", time.Hour, gone); fault.Of(err).ExitStatus != fault.NotFound {
			t.Errorf("PollUntil: got %v, want exit fault.NotFound", err)
		}
	})
}

func TestAbsentMachineIsNotReady(t *testing.T) {
	m := clitest.Machines()[0]
	if !statePredicates["ready"](m) {
		t.Error("ready")
	}

	for _, change := range []func(*wire.Machine){
		func(m *wire.Machine) { m.Presence = wire.Absent },
		func(m *wire.Machine) { m.Lifecycle.State = wire.LifecycleStopped },
		func(m *wire.Machine) { m.Readiness.State = wire.ReadinessUnknown }, // R15
		func(m *wire.Machine) { m.Readiness.State = wire.Blocked },
	} {
		not := m
		change(&not)
		if statePredicates["ready"](not) {
			t.Errorf("test for ready: got %+v, want this machine not to pass", not)
		}
	}
}
