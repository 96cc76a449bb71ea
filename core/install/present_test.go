package install

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// latePlane reports a machine as absent until its next check-in.
type latePlane struct {
	Plane
	checkInAt time.Time
}

func (p latePlane) Machine(context.Context, string) (wire.Machine, error) {
	if time.Now().Before(p.checkInAt) {
		return wire.Machine{Presence: wire.Absent}, nil
	}
	return wire.Machine{Presence: wire.Present}, nil
}

func TestInstallWaitsForLateCheckIn(t *testing.T) { // R5
	synctest.Test(t, func(t *testing.T) {
		for late, want := range map[time.Duration]string{0: wire.Present, 5 * time.Second: wire.Present, time.Minute: wire.Absent} {
			plane := latePlane{checkInAt: time.Now().Add(late)}
			if row, err := awaitPresent(t.Context(), plane, ""); err != nil || row.Presence != want {
				t.Errorf("a check that is %v late: got %s, %v, want %s", late, row.Presence, err, want)
			}
		}
	})
}
