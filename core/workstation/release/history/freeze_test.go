package history_test

import (
	"fmt"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestOnlyFirstSetUpIsExempt(t *testing.T) { // R53
	ages := func(machineHours, releaseHours time.Duration) change {
		return func(r *history.Release) {
			stable(r).Report.AdmittedAt.Time = historytest.Now.Add(-machineHours * time.Hour)
			r.LatestVersionChange().FirstVersionNumber = historytest.Now.Add(-releaseHours * time.Hour).UnixMilli()
		}
	}

	hasOther := reports(func(m *wire.ReleaseMachine) { m.HasReleases = make([]wire.MachineRelease, 1) })
	basis := func(setUp bool) func(*wire.OrderRecord) {
		return func(o *wire.OrderRecord) { o.ReleaseBasis = &wire.OrderBasis{IsFirstSetUp: setUp} }
	}
	question := func(r *history.Release) bool { return r.IsInitialSetup(stable(r)) }

	ask(t, "v1 good role=kiosk", question, map[string]row{
		"an older plane":                       want("true"),
		"it has a version":                     want("false", has(1)),
		"a new machine before the release":     want("true", ages(1, 0)),
		"a spare from the shelf":               want("true", ages(100, 200)),
		"an old server gets its first release": want("false", ages(100, 0)),
		"a removed release returns":            want("false", ages(100, 200), removal(1)),
		"it has not joined":                    want("true", ages(100, 0), reports(func(m *wire.ReleaseMachine) { m.Admission = new(wire.ReleaseAdmission) })),
		"the rest of a set-up":                 want("true", ages(1, 200), hasOther),
		"a later release":                      want("false", ages(1, 0), hasOther),
		"a later label":                        want("false", ages(100, 200), hasOther),
		"the set-up has left an order":         want("true", hasOther, ordered(1, basis(true))),
		"another command has":                  want("false", hasOther, ordered(1, basis(false))),
		"an older program has":                 want("false", hasOther, ordered(1)),
		"for another release":                  want("false", hasOther, ordered(1, basis(true), ofOtherRelease)),
	})
}

func TestVersionOfFrozenMachine(t *testing.T) { // R53
	frozen, inherits := labelled("fleet.freeze", "all"), labelled("fleet.frozen.till", "v1")
	question := func(r *history.Release) string {
		return fmt.Sprint(r.IsFrozen(stable(r)), historytest.NumberOf(r.FrozenVersion(stable(r))), r.InheritedFrozenVersion(stable(r)))
	}

	ask(t, "v1 good role=kiosk;v2 good role=kiosk", question, map[string]row{
		"no freeze":                    want("false 0", has(1)),
		"frozen":                       want("true 1", frozen, has(1)),
		"a first set-up":               want("false 0", frozen),
		"a failed version":             want("true 0", frozen, has(1), state(1, history.Failed)),
		"an ended version":             want("true 0", frozen, has(1), edit(2, func(v *history.Revision) { v.KeepsOnlySelected = true })),
		"a replacement":                want("true 1v1", frozen, inherits),
		"after its freeze":             want("false 0", inherits),
		"after its hotfix":             want("true 2", frozen, inherits, has(2)),
		"it inherits a failed version": want("true 0v1", frozen, inherits, state(1, history.Failed)),
		"or one of another ring":       want("true 0v1", frozen, inherits, selects(1, "ring=beta")),
	})
}
