package agent

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
)

func TestUpdateThatWaitsShowsEachStepOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var shown []string
		in := &install.Env{OnStep: func(s wire.InstallStep) { shown = append(shown, s.Name+" "+s.Status) }}
		attempts := 0

		_, err := retryWhileDeferred(t.Context(), in, time.Minute, func(context.Context) (*wire.InstallResult, error) {
			in.OnStep(wire.InstallStep{Name: "connect", Status: wire.StepOK})
			if attempts++; attempts < 4 {
				in.OnStep(wire.InstallStep{Name: "idle", Status: wire.StepFailed})
				return nil, fault.New(fault.NotYet, wire.CodeDeferred, "deferred while a session runs")
			}
			in.OnStep(wire.InstallStep{Name: "idle", Status: wire.StepOK})
			in.OnStep(wire.InstallStep{Name: "upload", Status: wire.StepOK})
			return nil, nil
		})

		if want := []string{"connect ok", "idle waiting", "idle ok", "upload ok"}; err != nil || !slices.Equal(shown, want) {
			t.Errorf("retryWhileDeferred: got error %v, shown %q; want shown %v and no error", err, shown, want)
		}
	})
}

func TestOnlyStoppedAgentIsExemptFromFailureCount(t *testing.T) { // R4
	for code, want := range map[string]bool{"stopped": true, "agent_down": false, "rolled_back": false} {
		if got := updateSpec.IsNotAttemptedError(fault.New(fault.Refused, code, "not updated")); got != want {
			t.Errorf("%s: got exempt = %t, want %t", code, got, want)
		}
	}
}
