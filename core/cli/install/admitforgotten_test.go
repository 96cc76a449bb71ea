package install

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestOfflineMachineDelaysReadmissionOnlyUntilTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		offline := []teamdir.Machine{{ID: wire.NewMachineID(), SigningKey: "key"}}
		none := func(context.Context) (wire.Readmissions, error) { return wire.Readmissions{}, nil }

		began := time.Now()
		err := awaitReadmitRequests(t.Context(), team.Readmitter{}, offline, none)
		if waited := time.Since(began); err != nil || waited != 90*time.Second {
			t.Errorf("got %v after %v, want no error after 90 seconds", err, waited)
		}
	})
}
