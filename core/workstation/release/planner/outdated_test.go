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
	health := ref.trackHealth()
	for _, m := range ref.r.TeamMachines {
		eachOrder(m, func(o *wire.OrderRecord) {
			o.WaitsFor = nil
			if o.State != wire.OrderWaiting || o.Release.IsRemoval() {
				return
			}

			repeats := o.Release.Number == m.InstalledVersion("till").Number
			pending := releasestate.PendingOrder{Version: *o.Release, SigningBasis: o.ReleaseBasis, Window: o.Window, IsReapply: repeats}
			if pending.ConflictsWithMachine(m.Name, m.Labels) {
				o.WaitsFor = []string{wire.OrderOutdated}
				return
			}

			if !repeats && !o.ReleaseBasis.Urgent && !o.ReleaseBasis.InheritedVersion && health[o.Release.Number].BlocksRollout() {
				o.WaitsFor = []string{wire.OrderWaitsHealth}
			}
			ref.checkClaim(m, *o)
		})
	}
}

// trackHealth returns what the plane knows about each version's check.
func (ref *referee) trackHealth() map[int64]releasestate.VersionHealth {
	health := map[int64]releasestate.VersionHealth{}
	for id, before := range ref.reported {
		if !slices.ContainsFunc(ref.inService(), func(m *history.Machine) bool { return m.ID == id }) {
			ref.leftFailing[before.Number] = before.Unhealthy
			delete(ref.reported, id)
		}
	}

	for _, m := range ref.inService() {
		before, has := ref.reported[m.ID], m.InstalledVersion("till")
		if before.Number != has.Number {
			ref.leftFailing[before.Number] = before.Unhealthy
		}
		if before != has && !has.Unhealthy {
			ref.leftFailing[has.Number] = false
		}
		ref.reported[m.ID] = has
		h := health[has.Number]
		health[has.Number] = releasestate.VersionHealth{AnyPassing: h.AnyPassing || !has.Unhealthy, AnyFailing: h.AnyFailing || has.Unhealthy}
	}

	ref.r.VersionsAbandonedUnhealthy = nil
	for number, left := range ref.leftFailing {
		if left {
			ref.r.VersionsAbandonedUnhealthy = append(ref.r.VersionsAbandonedUnhealthy, number)
		}
		h := health[number]
		h.AbandonedWhileFailing = left
		health[number] = h
	}

	return health
}

func waitsForHealth(m *history.Machine) bool {
	return slices.ContainsFunc(m.WaitingOrders("till"), func(o wire.OrderRecord) bool { return slices.Contains(o.WaitsFor, wire.OrderWaitsHealth) })
}

// claim lets a machine run its order, unless the plane holds it for the version's health.
func (ref *referee) claim(verb, name string) {
	if !waitsForHealth(ref.machine(name)) {
		ref.do(verb + " " + name)
	}
}

// checkHalts verifies that the list of releases names exactly the machines that wait for an unhealthy version.
func (ref *referee) checkHalts() {
	sum, _ := Summarize(ref.r)
	for _, m := range ref.r.TeamMachines {
		named := slices.ContainsFunc(sum.HaltedVersions, func(h HaltedVersion) bool { return slices.Contains(h.WaitingMachines, m.Name) })
		if held := waitsForHealth(m); held != named {
			ref.failf("the order of %s is held: %v, but listed as held: %v", m.Name, held, named)
		}
	}
}

func (ref *referee) checkClaim(m *history.Machine, o wire.OrderRecord) {
	owner, _, _ := strings.Cut(secretOf(ref.secrets[m.ID+o.ID]), "@")
	if owner != m.Name && !m.HasLabel(owner) {
		ref.failf("%s can claim the secret of %s", m.Name, owner)
	}
	if !o.ReleaseBasis.IsFirstSetUp { // the plane never holds a first set-up for a freeze
		ref.checkFreeze(m, o)
	}
	if m.Labels[releasestate.WindowLabel] != "" {
		ref.checkWindow(m, o)
	}
}

func (ref *referee) checkNothingHeld() {
	for _, m := range ref.r.TeamMachines {
		if slices.ContainsFunc(m.WaitingOrders("till"), releasestate.IsHeldAsOutdated) {
			ref.failf("the plane still holds an order of %s after a sync", m.Name)
		}
	}
}
