package server

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/secret"
)

func TestWarningShowsNoNegativeAge(t *testing.T) {
	if got := confirmed(90); got != "at most 1m30s ago" {
		t.Error(got)
	}
	if got := confirmed(-90); strings.Contains(got, "ago") {
		t.Error(got)
	}
}

func TestClientGetsNoOutdatedWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &agent{server: new(Server), token: secret.Of("token"), warning: "the plane is silent", matched: time.Now()}
		checks := 0
		recheck := func() {
			time.Sleep(warningHolds / 2)
			checks++
			g.warning = ""
			g.checking = false
		}
		for range 2 {
			time.Sleep(2 * warningHolds)
			g.refreshWarning(t.Context(), recheck)
			if checks != 1 {
				t.Errorf("%d checks, want one, and none without a warning", checks)
			}
		}
	})
}
