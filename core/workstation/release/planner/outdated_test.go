package planner

import (
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

func TestSyncResolvesOrdersThatThePlaneHolds(t *testing.T) { // R53
	stories{
		"it needs attention":         {"ls", "c: outdated"},
		"a sync signs it again":      {"sync", "c loses v2 (held); c v2"},
		"a known reason comes first": {"label c fleet.freeze=all; sync", "c loses v2 (frozen)"},
		"the plane has another name": {"sync --plane=a", "c label_disputed"},
	}.check(t, "publish v1; install; publish v2; install a b; waits c --for=outdated; ")
}

// recheck holds the orders that the plane would hold, and verifies that a machine may claim each of the others now.
func (ref *referee) recheck() {
	for _, m := range ref.r.Machines {
		eachOrder(m, func(o *wire.OrderRecord) {
			o.WaitsFor = nil
			if o.State != wire.OrderWaiting || o.Release.Removes() {
				return
			}
			repeats := o.Release.Number == m.Installed("till").Number
			pending := releasestate.Pending{Version: *o.Release, Basis: o.Basis, Window: o.Window, Repeats: repeats}
			if pending.ConflictsWith(m.Name, m.Labels) {
				o.WaitsFor = []string{wire.OrderOutdated}
				return
			}
			ref.checkClaim(m, *o)
		})
	}
}

func (ref *referee) checkClaim(m *history.Machine, o wire.OrderRecord) {
	owner, _, _ := strings.Cut(secretOf(ref.secrets[m.ID+o.ID]), "@")
	if owner != m.Name && !m.HasLabel(owner) {
		ref.failf("%s can claim the secret of %s", m.Name, owner)
	}
	ref.checkFreeze(m, o)
	if m.Labels[releasestate.WindowLabel] != "" {
		ref.checkWindow(m, o)
	}
}

func (ref *referee) checkNothingHeld() {
	for _, m := range ref.r.Machines {
		if slices.ContainsFunc(m.WaitingFor("till"), releasestate.IsHeldAsOutdated) {
			ref.failf("the plane still holds an order of %s after a sync", m.Name)
		}
	}
}
