package agent

import (
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestHasStateChanged(t *testing.T) {
	running := &wire.AgentStatus{State: "running"}
	draining := &wire.AgentStatus{State: "running", Draining: true}
	stopped := &wire.AgentStatus{State: "absent", StopLatched: true}
	errStopped := fault.New(fault.Refused, "stopped", "a user stopped the agent")
	errDown := fault.New(fault.Unreachable, fault.CodeFailure, "the agent is not responding")

	for _, test := range []struct {
		name      string
		before    *wire.AgentStatus
		beforeErr error
		after     *wire.AgentStatus
		want      bool
	}{
		{"drain", running, nil, draining, true},
		{"drain again", draining, nil, draining, false},
		{"stop", running, nil, stopped, true},
		{"stop again", nil, errStopped, stopped, false},
		{"stop a crashed agent", nil, errDown, stopped, true},
		{"start", nil, errStopped, running, true},
		{"start again", running, nil, running, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			if got := hasStateChanged(test.before, test.beforeErr, test.after); got != test.want {
				t.Errorf("hasStateChanged() = %v, want %v", got, test.want)
			}
		})
	}
}
