package server

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestWarningShowsNoNegativeAge(t *testing.T) {
	if got := describeRecordAge(90); got != "at most 1m30s ago" {
		t.Errorf(`confirmed(90): got %q, want "at most 1m30s ago"`, got)
	}
	if got := describeRecordAge(-90); strings.Contains(got, "ago") {
		t.Errorf(`confirmed(-90): got %q, want text without "ago"`, got)
	}
}

func TestClientGetsNoOutdatedWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &agentdState{server: new(Server), token: secret.FromString("token"), identityWarning: "the plane is silent", verifiedAt: time.Now()}
		checks := 0
		recheck := func() {
			time.Sleep(warningTTL / 2)
			checks++
			g.identityWarning = ""
			g.isRechecking = false
		}

		for range 2 {
			time.Sleep(2 * warningTTL)
			g.recheckIfWarningStale(t.Context(), recheck)
			if checks != 1 {
				t.Errorf("%d checks, want one, and none without a warning", checks)
			}
		}
	})
}

func TestNoWarningDuringFirstCheckIn(t *testing.T) { // R5
	machine := wire.NewMachineID()
	g := &agentdState{server: new(Server), machineID: machine}
	for _, first := range []bool{true, false} {
		id := &wire.Identity{MachineID: machine, CredentialState: wire.CredentialUnproven, ConfirmedRow: &wire.ConfirmedRecord{MachineID: machine, FirstCheckInPending: first}}
		warning, err := g.verifyIdentity(id)
		if err != nil || (warning == "") != first {
			t.Errorf("first check %t: %q, %v", first, warning, err)
		}
	}
}

func TestIdentityFromFirstCheckInIsCheckedAgain(t *testing.T) { // R5
	synctest.Test(t, func(t *testing.T) {
		g := &agentdState{server: new(Server), token: secret.FromString("token"), verifiedBeforeFirstCheckIn: true, verifiedAt: time.Now()}
		time.Sleep(2 * warningTTL)
		checked := false
		g.recheckIfWarningStale(t.Context(), func() { checked = true })
		if !checked {
			t.Error("a failure of the first check would go unmentioned")
		}
	})
}
