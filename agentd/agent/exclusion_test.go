package agent

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/readiness"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func TestSecondAgentDoesNotStart(t *testing.T) { // R29
	synctest.Test(t, func(t *testing.T) {
		dirs := agentpath.Dirs{Data: t.TempDir()}
		for _, want := range []error{nil, ErrAlreadyRunning} {
			unlock, err := (&Agent{Dirs: dirs, Log: hclog.NewNullLogger()}).lockDataDir(t.Context())
			if err == nil {
				t.Cleanup(unlock)
			}
			if !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
	})
}

func TestDrainAndUnknownPlaneTimeHoldOrders(t *testing.T) { // R37, R43
	for draining, want := range map[bool]string{true: wire.CodeDraining, false: wire.CodeClockSkew} {
		a := new(Agent)
		a.draining.Store(draining)
		if got := a.orderBlockerCode(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestStoppedAgentDoesNotCheckIn(t *testing.T) { // R29
	a := &Agent{Dirs: agentpath.Dirs{Data: t.TempDir()}, Log: hclog.NewNullLogger(), readinessProbes: new(readiness.Keeper)}
	a.credentials = credential.Open(credential.Dir(a.Dirs.Data))
	a.certs = certificate.Open(credential.Dir(a.Dirs.Data), a.credentials.MachineID)
	for _, latched := range []bool{false, true} {
		a.stoppedByUser.Store(latched)
		c := a.startCheckIns()
		c.stopWithoutReport()
		if (c == nil) != latched {
			t.Errorf("latched %t: got a loop %t", latched, c != nil)
		}
	}
}
