package planner

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestSyncAccountsForMachine(t *testing.T) { // R53
	question := func(tm *team) (lines []string) {
		p := New(tm.r, SyncRequest{OnlyMachines: map[string]bool{"a": true}})
		p.EntryMovesByMachine, _ = FindEntryMoves(tm.r, p.SyncRequest, tm)
		plan, _ := p.PlanSync()

		preview := &Preview{Version: wire.ReleaseMark{Name: "till"}}
		for _, c := range plan.Cancellations {
			preview.AddCancellations(c.Machine, []wire.OrderRecord{c.OrderToCancel})
		}

		for _, d := range plan.Deliveries {
			preview.AddOutcome(d.Machines[0], Outcome{Action: d.Action()})
		}

		p.CompletePreview(preview, plan)
		for _, change := range preview.GroupOutcomesByEffect() {
			lines = append(lines, string(change.Action)+":"+change.Reason)
		}

		return lines
	}

	ask(t, "publish v1 --each=site=x:x1,site=y:y1,c:c1; install; ", question, stories{
		"nothing to do":        {"other-order; publish v2; cancelled a; other-order", "[unchanged:keeps v1]"},
		"an order waits":       {"publish v2", "[unchanged:already has an order for v2]"},
		"it has expired":       {"publish v2; expired", "[install:]"},
		"a new secret":         {"again a --each=a:2 --cut", "[install:]"},
		"a stopped check":      {"stop-check", "[check:]"},
		"a move":               {"publish v2; label a site=y", "[install:with the per-machine file site=y cancel:]"},
		"one without an entry": {"label a site=z", "[skipped:still has the per-machine file site=x]"},
		"it leaves":            {"other-order; label a role-", "[remove:]"},
		"a gap":                {"publish v2; set 2 missing; label a role-", "[]"},
	})
}

func TestWhoBelongsToRelease(t *testing.T) { // R53
	question := func(tm *team) string { return historytest.NamesOf(machinesInRelease(tm.r)) }
	ask(t, "publish v1 a b; install a; ", question, stories{
		"for a member": {"", "a b"},
		"for a job":    {"set 1 sealed", "a"},
	})
}

func TestWhoLacksOrder(t *testing.T) { // R53
	question := func(tm *team) []string {
		sum, _ := Summarize(tm.r)
		return sum.MachinesBehindWithoutOrder()
	}
	ask(t, "publish v1; ", question, stories{
		"no good version":  {"expired", "[]"},
		"an expired order": {"install a; expired b", "[b]"},
		"admitted again":   {"install; recreate b", "[]"},
	})
}

func TestUnprovenVersionStallsOnlyOnMachineKnownToLackIt(t *testing.T) { // R57
	question := func(tm *team) bool {
		sum, _ := Summarize(tm.r)
		return sum.Rings[0].IsStalled
	}
	ask(t, "publish v1 a; ", question, stories{
		"an order waits":     {"", "false"},
		"a new machine":      {"never-seen a", "true"},
		"admitted again":     {"recreate a", "false"},
		"after its check-in": {"recreate a; check-in a", "true"},
	})
}

func TestOnlyDisplacesOtherMachines(t *testing.T) { // R53
	question := func(tm *team) int { return len(MachinesDroppedByOnlyFlag(tm.r, tm.r.Revision(2))) }
	ask(t, "publish v1; install; ", question, stories{
		"no such version": {"", "0"},
		"a good version":  {"publish v2 a --only; install", "2"},
		"a trial":         {"label b role-; publish v2 a --only", "0"},
		"without --only":  {"label b role-; publish v2 a; install", "0"},
	})
}

func TestPlaneLearnsWhetherEarlierVersionsStay(t *testing.T) { // R53
	question := func(tm *team) []bool {
		return []bool{NewDelivery(tm.r.LatestVersionChange(), nil).RingForPlane().OthersKeepEarlier, tm.r.LatestVersionChange().KeepsOnlySelected}
	}
	ask(t, "", question, stories{
		"a ring": {"publish v1", "[true false]"},
		"--only": {"publish v1 --only", "[false true]"},
	})
}

func TestMachineLeavesOnlyIfPlaneAgrees(t *testing.T) { // R53
	question := func(tm *team) string {
		p := New(tm.r, SyncRequest{OnlyMachines: map[string]bool{"a": true}})
		p.PlaneViewByMachine = map[string]*history.Machine{"a": tm.machine("b")}
		return historytest.NamesOf(p.MachinesToCrossCheck())
	}
	ask(t, "publish v1; install; ", question, stories{
		"it has the old label": {"label a role-", ""},
		"it agrees":            {"label a role-; label b role-", "a"},
		"on a waiting order":   {"publish v2 site=x; label a site=y; label b site=y", "a"},
		"a job does not know":  {"label a role-; label b role-; set 1 sealed", ""},
	})
}

func TestWhenReleaseCanBeRemoved(t *testing.T) { // R53
	question := func(tm *team) bool { return CheckSomethingToRemove(tm.r) == nil }
	ask(t, "", question, stories{
		"it never existed":      {"", "false"},
		"it is removed":         {"publish v1; expired; set 1 removal; other-order", "false"},
		"its versions are left": {"publish v1 --cut; publish v2 --cut; set 2 removal", "true"},
		"a machine has it":      {"publish v1; install; set 1 removal", "true"},
	})
}
