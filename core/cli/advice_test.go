package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/advice"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
	"fleet.example/fleet/core/workstation/staleimages"
	"fleet.example/fleet/core/workstation/team"
)

const troubledID = "m_aaaaaaaaaaaaaaaaaaaaaaaaaa"

// everythingWrong returns facts with every kind of item.
func everythingWrong(caller advice.Caller, host string) *advice.Facts {
	box, names := []wire.MachineSortKey{{Name: "box", ID: troubledID}}, []string{"box"}
	m := wire.Machine{ID: troubledID, Name: "box", Owner: "dana", Presence: wire.Present}
	m.Readiness.Blockers = []wire.Blocker{{Code: "disk_floor", Remedy: "fleet run MACHINE --repair -- rm big"}}

	f := &advice.Facts{Now: time.Now(), Caller: caller, HasDepot: true, CanRelay: true, MachinesAwaitingApproval: 1,
		ProblemMachines: map[string]wire.Machine{"box": m, troubledID: m}, SSHHostByID: map[string]string{troubledID: host},
		OpenOrdersByMachine: map[string][]wire.OrderRecord{troubledID: {{ID: "long", State: wire.OrderRunning}}},
		DepotUsage:          &depot.Usage{UsedBytes: 9, LimitBytes: 10}, OutdatedImages: staleimages.Names{Images: names, Admissions: names},
		RotationsByKind: map[string]wire.MaterialRotation{wire.MaterialTrust: {Stragglers: []wire.RotationStraggler{{Machine: troubledID}}}},
	}

	f.Overview = wire.Overview{StoreRollback: &wire.Rollback{}, CannotWriteStore: true, CannotNotify: true, LowDisk: &wire.LowDisk{},
		GateFileReverted: true, UndoneRotations: []string{wire.MaterialGate, wire.MaterialURL, wire.MaterialTrust},
		Backup: &wire.BackupState{Overdue: true}, GateRefused: &wire.GateRefused{}, Stragglers: map[string]int{wire.MaterialTrust: 1},
		PausedBatches: []wire.Batch{{ID: "patch", Submitter: "dana"}}, FailedOrders: 1,
		FailedBatches: []wire.FailedBatch{{Submitter: "dana", ID: "backup", Count: 1, EndedAt: wire.Time{Time: f.Now}, FirstMachines: box}},
		Expiring:      []wire.Expiry{{Kind: wire.ExpiryToken, Name: "ci"}, {Kind: wire.ExpiryRoot}, {Kind: wire.ExpiryIntermediate}, {Kind: wire.ExpiryPages}},
	}

	f.Overview.Depot = &wire.DepotHealth{Failure: wire.DepotStopped}
	f.Overview.FailingDestinations = []string{"customer=b"}

	for _, kind := range []string{wire.ConcernSilent, wire.ConcernDown, wire.ConcernNever, wire.ConcernBlocked, wire.ConcernClone,
		wire.ConcernVersion, wire.ConcernHealth, wire.ConcernDepot, wire.ConcernClock, wire.ConcernOldAgent, wire.ConcernStuck,
		wire.ConcernBehind, wire.ConcernMTLS, wire.ConcernRevived, wire.ConcernNameTaken} {
		f.Overview.Concerns = append(f.Overview.Concerns, wire.Concern{Kind: kind, Count: 1, FirstMachines: box})
	}

	if caller.PlaneRole == wire.RoleOwner {
		f.Tokens = []wire.Token{{Name: "ci", Scopes: []string{wire.ScopeRead}}}
	}
	if !caller.WorkstationHasTeam {
		return f
	}

	key := "SHA256:" + strings.Repeat("A", 43)
	f.Team = &advice.Team{Forked: true, WorkstationsWithoutKey: 1, ExpiringKeys: []team.KeyExpiry{{MemberName: "stu", Until: wire.Time{Time: f.Now}}}}
	f.Team.StaleAccess = team.StaleAccess{OtherSideMachines: names, IDsByContestedName: map[string][]string{"db": {troubledID, "m_new"}},
		MachinesNotInTeam: box, OlderAgentMachines: names, IDsNotAtPlane: []string{troubledID}, ReadmittableIDs: []string{"m_forgottenaaaaaaa"}, RevivedMachineIDs: []string{troubledID},
		FormerKeys:         []team.LingeringKey{{Person: "ira", Fingerprint: key, StillAcceptedBy: names, MachinesWithSSHLogins: names, PlaneUser: "ira"}},
		UnexplainedSigners: []team.UnexplainedSigner{{Fingerprint: key, Machines: names}},
		LabelDisputes:      []team.LabelDispute{{MachineID: troubledID, MachineName: "box", PlaneLabels: map[string]string{"site": "moor"}}},
	}

	f.Releases = []planner.Summary{
		{Name: "tide", MachinesToCancelOrRemove: names, UnsentRevisions: []planner.UnsentRevision{{Version: "v3"}, {Version: "v1", RepeatArgs: []string{"release", "back", "tide"}}},
			HaltedVersions: []planner.HaltedVersion{{
				Version:           "v2",
				WaitingMachines:   names,
				CanForceWithAgain: true,
				RollbackHint:      &planner.RollbackHint{From: "v2", To: "v1", Machines: names, Args: []string{"tide"}},
			}},
			Machines: []planner.MachineSummary{{Name: "a", ForeignEntryName: "site=moor"}, {Name: "b", ForeignEntryName: "site=moor", RemedyKind: planner.RemedySync}}},
		{Name: "held", RollBackTo: "v1", BlockingProblem: &wire.ErrorDetail{Code: history.CodeHeld}},
		{Name: "open", BlockingProblem: &wire.ErrorDetail{Code: history.CodeUndecided},
			ProblemSteps: []remedy.Step{remedy.Remove("if it is not good", "order", "cancel", "dana:v2").Destroying("its orders")}},
		{Name: "till", RollbackArgs: []string{"till", "c"}, Machines: []planner.MachineSummary{
			{Name: "a", RemedyKind: planner.RemedySync}, {Name: "b", RemedyKind: planner.RemedyFailed}, {Name: "c", RemedyKind: planner.RemedyBack},
			{ID: troubledID, Name: "box", State: releasestate.Unhealthy, RemedyKind: planner.RemedyAgain,
				RollbackHint: &planner.RollbackHint{From: "v2", To: "v1", Machines: names, Args: []string{"till", "-l", "ring=beta"}}}}},
	}

	return f
}

var adviceAdmin = advice.Caller{Name: "dana", PlaneRole: wire.RoleOwner, WorkstationHasTeam: true, IsFullMember: true, IsAdmin: true}

func containsAny(line string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(line, part) })
}

func TestAdviceFitsRightsOfCaller(t *testing.T) {
	onlyReads := func(line string) bool {
		return containsAny(line, " ls", "fleet show", "order show", "team status", "help")
	}
	isNotForOwners := func(line string) bool {
		return !containsAny(line, "team add", "team rm", "team merge", "--keep", "--take-over", "person lock", "--leave", "release keep held")
	}

	for name, c := range map[string]struct {
		caller advice.Caller
		may    func(line string) bool
	}{
		"administrator":         {adviceAdmin, func(string) bool { return true }},
		"operator":              {advice.Caller{Name: "mo", PlaneRole: wire.RoleOperator, WorkstationHasTeam: true, IsFullMember: true}, isNotForOwners},
		"viewer or limited key": {advice.Caller{Name: "stu", PlaneRole: wire.RoleLimited, WorkstationHasTeam: true}, onlyReads},
		"token":                 {advice.Caller{Name: "ci"}, func(line string) bool { return onlyReads(line) || containsAny(line, "--status") }},
		"operator without a team": {advice.Caller{Name: "mo", PlaneRole: wire.RoleOperator},
			func(line string) bool { return isNotForOwners(line) && !containsAny(line, "team", "retry") }},
	} {
		for _, host := range []string{"", "pi@box"} {
			for _, item := range everythingWrong(c.caller, host).Items() {
				if !slices.ContainsFunc(item.Steps, func(s remedy.Step) bool { return s.Effect != remedy.Looks }) {
					t.Errorf("%s: no step ends %s", name, item.Kind)
				}
				for _, s := range item.Steps {
					needsSSH := containsAny(s.Command, "fleet start", "fleet install", "fleet checks") && !containsAny(s.Command, "--via-depot")
					if s.Command != "" && s.WhoToAsk == "" && (!c.may(s.Command) || needsSSH && host == "") {
						t.Errorf("%s with the host %q cannot run: %s", name, host, s.Command)
					}
				}
			}
		}
	}
}

func TestAdviceDestroysLastAndSaysSo(t *testing.T) {
	for _, item := range everythingWrong(adviceAdmin, "").Items() {
		for i, s := range item.Steps {
			if strings.HasPrefix(s.Command, "fleet delete ") && s.Command != "fleet delete "+troubledID {
				t.Errorf("%s does not name the machine by its ID: %s", item.Kind, s.Command)
			}
			destroys := containsAny(s.Command, " delete ", " rm ", " cancel ", " retire ", " lock ", "--exact", "--take-over")
			if destroys && (s.Destroys == "" || s.Effect != remedy.Removes || i < len(item.Steps)-1) || containsAny(s.Text+s.Command, "release rm", "MACHINE") {
				t.Errorf("%s: %+v", item.Kind, s)
			}
		}
	}
}

func TestAdviceNamesOrderDuringWhichMachineWentAway(t *testing.T) {
	named := 0
	for _, item := range everythingWrong(adviceAdmin, "").Items() {
		if (item.Kind == wire.ConcernSilent || item.Kind == wire.ConcernDown) && item.Steps[1].Command == "fleet order show box/long" {
			named++
		}
	}
	if named != 2 {
		t.Errorf("%d of the two items begin with the order", named)
	}
}

func TestAdviceRestsOnNoOldCopyOfTeam(t *testing.T) {
	f := everythingWrong(adviceAdmin, "")
	f.Team.SyncErr = errors.New("the depot is down")
	for _, item := range f.Items() {
		if containsAny(item.Kind, "disputed_labels", "other_list", "unexplained_signer", "not_at_plane") {
			t.Error(item)
		}
	}
}

func TestPlaneCannotWidenCommandOfAdvice(t *testing.T) {
	for _, name := range []string{"--all", "*", "a,b"} {
		f := &advice.Facts{Caller: adviceAdmin, ProblemMachines: map[string]wire.Machine{name: {ID: troubledID}}}
		f.Overview.Concerns = []wire.Concern{{Kind: wire.ConcernSilent, Count: 1, FirstMachines: []wire.MachineSortKey{{Name: name, ID: troubledID}}}}
		for _, s := range f.Items()[0].Steps {
			if strings.Contains(s.Command, name) {
				t.Error(s.Command)
			}
		}
	}
}

func TestMachineThatMayBeSilentNeedsNoAdvice(t *testing.T) {
	f := advice.Facts{Overview: wire.Overview{Machines: wire.MachineCounts{All: 1, Silent: 1}, Concerns: []wire.Concern{}}}
	if items := f.Items(); len(items) != 0 {
		t.Error(items)
	}

}

func TestEveryCommandOfAdviceParses(t *testing.T) {
	app := App(noVariables, installenv.Build{})
	var lines string
	for _, item := range append(everythingWrong(adviceAdmin, "pi@box").Items(), everythingWrong(adviceAdmin, "").Items()...) {
		for _, s := range item.Steps {
			lines += "# " + item.Kind + "\n" + strings.ReplaceAll(s.Command, " && ", "\n") + "\n"
		}
	}

	const heading = "== overview\n"
	before, after, found := strings.Cut(app.Examples, heading)
	app.Examples = before + heading + lines + after
	if err := app.CheckExamples(t.Context()); err != nil || !found {
		t.Errorf("with the heading found %t: %v", found, err)
	}
}

func TestAbsentMachineWithRemovedKeyHasWayOut(t *testing.T) {
	f := &advice.Facts{
		Caller:          adviceAdmin,
		Team:            new(advice.Team),
		ProblemMachines: map[string]wire.Machine{"box": {ID: troubledID, Name: "box", Presence: wire.Absent}},
	}
	f.Team.FormerKeys = []team.LingeringKey{{MaybeAcceptedBy: []string{"box"}}}
	if steps := f.Items()[0].Steps; len(steps) != 3 || steps[1].WhoToAsk == "" || steps[2].Command != "fleet delete "+troubledID {
		t.Error(steps)
	}
}

func TestReturningMachineDropsKeyOnlyWithQueuedList(t *testing.T) {
	now := time.Now()
	sync := func(expires time.Time) []wire.OrderRecord {
		return []wire.OrderRecord{{ID: wire.NewTeamSyncBatchID(), State: wire.OrderWaiting, ExpiresAt: wire.Time{Time: expires}}}
	}
	for _, c := range []struct {
		name   string
		orders []wire.OrderRecord
		drops  bool
	}{
		{"queued", sync(now.Add(time.Hour)), true},
		{"about to be reported as expired", sync(now.Add(-time.Second)), false},
		{"expired", nil, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := &advice.Facts{Caller: adviceAdmin, Team: new(advice.Team), Now: now,
				ProblemMachines:     map[string]wire.Machine{"box": {ID: troubledID, Name: "box", Presence: wire.Absent}},
				OpenOrdersByMachine: map[string][]wire.OrderRecord{troubledID: c.orders}}
			f.Team.FormerKeys = []team.LingeringKey{{MaybeAcceptedBy: []string{"box"}}}
			text := fmt.Sprint(f.Items()[0].Steps)
			if strings.Contains(text, "it drops the key") != c.drops || strings.Contains(text, "fleet team sync") == c.drops {
				t.Errorf("got %s", text)
			}
		})
	}
}

func TestRetryIsOfferedToThoseWhoCanDoIt(t *testing.T) {
	member := adviceAdmin
	member.LimitedUsers = []string{"pull"}
	member.FormerUsers = []string{"ira"}

	job := advice.Caller{Name: "pull", PlaneRole: wire.RoleLimited, WorkstationHasTeam: true}
	for _, c := range []struct {
		caller    advice.Caller
		submitter string
		offered   bool
	}{{member, "mo", true}, {member, "pull", false}, {member, "ira", false}, {job, "pull", true}, {job, "mo", false}} {
		f := advice.Facts{Caller: c.caller, Team: new(advice.Team), HasDepot: true}
		f.Overview = wire.Overview{FailedOrders: 1, FailedBatches: []wire.FailedBatch{{Submitter: c.submitter, ID: "data", Count: 1}}}
		isOwnRetry := func(s remedy.Step) bool { return s.WhoToAsk == "" && strings.Contains(s.Command, "retry") }
		if steps := f.Items()[0].Steps; slices.ContainsFunc(steps, isOwnRetry) != c.offered {
			t.Errorf("%s, for a batch of %s: %+v", c.caller.Name, c.submitter, steps)
		}
	}
}

func TestRetryIsNotOfferedAfterCommandIsForgotten(t *testing.T) {
	for days, offered := range map[int]bool{29: true, 31: false} {
		f := advice.Facts{Now: time.Now(), Caller: adviceAdmin, Team: new(advice.Team), HasDepot: true}
		ended := wire.Time{Time: f.Now.AddDate(0, 0, -days)}
		f.Overview = wire.Overview{FailedOrders: 1, FailedBatches: []wire.FailedBatch{{Submitter: "mo", ID: "data", Count: 1, EndedAt: ended}}}
		if text := fmt.Sprint(f.Items()); strings.Contains(text, "order retry") != offered || !strings.Contains(text, "order dismiss") {
			t.Errorf("after %d days: %s", days, text)
		}
	}
}

func TestRemedyOfMachineFitsItsLink(t *testing.T) {
	for host, want := range map[string]string{"pi@box": "fleet install pi@box", "": "suggests: without SSH: fleet run box"} {
		f := everythingWrong(adviceAdmin, host)
		f.ProblemMachines[troubledID].Readiness.Blockers[0].Remedy = "fleet install HOST; without SSH: fleet run MACHINE -- mend"
		if text := fmt.Sprint(f.Items()); !strings.Contains(text, want) || strings.Contains(text, "HOST") {
			t.Error(text)
		}
	}
}

func TestFailedSyncOfOlderFleetIsOfferedSync(t *testing.T) {
	f := advice.Facts{Caller: adviceAdmin, Team: new(advice.Team), HasDepot: true}
	f.Overview = wire.Overview{FailedOrders: 1, FailedBatches: []wire.FailedBatch{{Submitter: "mo", ID: "o_1", Kind: wire.KindSigners, Count: 1}}}
	if steps := f.Items()[0].Steps; steps[2].Command != "fleet order dismiss mo:o_1 && fleet team sync" || steps[3].Command != "fleet order retry mo:o_1" {
		t.Error(steps)
	}
}

func TestOtherProblemDoesNotHideThatReleaseIsHeld(t *testing.T) {
	f := advice.Facts{Releases: []planner.Summary{{Name: "till", HeldReason: "v2 is held", BlockingProblem: &wire.ErrorDetail{Code: history.CodeUndecided}}}}
	if text := fmt.Sprint(f.Items()); !strings.Contains(text, "v2 is held") {
		t.Error(text)
	}
}

func TestRetryIsNotOfferedForOlderRollback(t *testing.T) {
	for id, offered := range map[string]bool{wire.NewOrderID(): true, "o_rollback_abc": false} {
		f := advice.Facts{Caller: adviceAdmin, Team: new(advice.Team), HasDepot: true}
		failed := wire.FailedBatch{Submitter: "mo", ID: id, Kind: wire.KindUpkeep, Count: 1}
		f.Overview = wire.Overview{FailedOrders: 1, FailedBatches: []wire.FailedBatch{failed}}
		if text := fmt.Sprint(f.Items()); strings.Contains(text, "order retry") != offered || !strings.Contains(text, "order show") {
			t.Errorf("%s: %s", id, text)
		}
	}
}
