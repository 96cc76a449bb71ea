package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// command is one line of a story: a verb, its words, and flags such as --window=sun.
type command struct {
	verb  string
	words []string
	flags map[string]string
}

func (c command) has(flag string) bool {
	_, has := c.flags[flag]
	return has
}

func (c command) window() orderspec.TimingFlags {
	return orderspec.TimingFlags{DailyWindow: c.flags["window"], DailyWindowSet: c.has("window")}
}

// selectionOf reads one selector, or names. It returns nil for no words.
func selectionOf(words []string) *history.Selection {
	switch {
	case len(words) == 0:
		return nil
	case strings.Contains(words[0], "="):
		return &history.Selection{LabelSelector: words[0]}
	}
	return &history.Selection{Names: words}
}

// play runs commands with semicolons between them. It returns what the last command has done, or the code of its error.
func (tm *team) play(story string) string {
	commands := map[string]func(command) error{"publish": tm.publish, "promote": tm.promote, "back": tm.back, "retry": tm.retry,
		"sync": tm.sync, "again": tm.again, "ls": tm.list, "label": tm.label, "rename": tm.rename, "set": tm.setVersion,
		"swap": tm.swap, "delete": tm.delete, "join": tm.join}

	for line := range strings.SplitSeq(story, ";") {
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}

		c := command{verb: words[0], flags: map[string]string{}}
		for _, word := range words[1:] {
			if flag, is := strings.CutPrefix(word, "--"); is {
				name, value, _ := strings.Cut(flag, "=")
				c.flags[name] = value
			} else {
				c.words = append(c.words, word)
			}
		}

		tm.log = nil
		if run := commands[c.verb]; run == nil {
			tm.changeMachines(c)
		} else if err := run(c); err != nil {
			tm.logf("error %s", fault.CodeOf(err))
		}
	}

	return strings.Join(tm.log, "; ")
}

func (tm *team) publish(c command) error {
	r := tm.r
	draft := Publication{Version: c.words[0], Machines: *cmp.Or(selectionOf(c.words[1:]), &history.Selection{LabelSelector: "role=kiosk"}), RemoveUnselected: c.has("only")}
	draft.Machines.Except = strings.Fields(strings.ReplaceAll(c.flags["except"], ",", " "))
	draft.ScopeDigest = []byte(draft.Machines.String())
	draft.WindowChosen = c.has("window")

	work := &history.Body{Work: orderspec.Work{Argv: []wire.Exact{"deploy"}}, Machines: draft.Machines}
	if c.has("each") {
		work.Work.EachName = "each"
	}

	key, _ := teamlist.FindKey(r.Rights.CurrentKeys, cmp.Or(c.flags["as"], "member"))
	machines, err := draft.SelectMachines(r, key)
	if err := cmp.Or(err, new(c.window()).ParseDailyWindowInto(&work.Work), draft.CheckJobNotUndoingRollback(r, key)); err != nil {
		return err
	}

	if earlier := draft.earlierPublication(r); earlier != nil && draft.repeats(r, earlier) {
		repeat, err := PlanRepetition(r, earlier, draft, work, machines, r.Rights.Now)
		if err == nil {
			tm.logf("repeats %d, %d warnings", earlier.Number, len(repeat.IgnoredWindowWarnings()))
			tm.send(repeat.Delivery)
		}
		return err
	}

	v := tm.newRevision(draft.Version, work)
	d, err := draft.FillRevision(r, v, machines)
	if err != nil {
		return err
	}
	if c.has("each") {
		tm.storeSet(v, archivesOf(c.flags["each"]))
	}

	return tm.storeAndSend(d, c)
}

func (tm *team) promote(c command) error {
	typed := selectionOf(c.words[1:])
	if c.has("except") {
		typed.Except = []string{c.flags["except"]}
	}

	p, err := ChoosePromotion(tm.r, c.words[0], typed)
	if err != nil || p.SelectionAlreadyCovered {
		return err
	}
	if p.ConfirmWarning != "" {
		tm.logf("doubt")
	}

	opts := PromoteOptions{Pacing: func(int, bool) wire.Pacing { return wire.Pacing{} }, Timing: new(c.window())}
	work, err := p.Body(tm.r, opts)
	return cmp.Or(err, tm.storeAndSend(p.FillRevision(tm.r, tm.newRevision(p.Version.Version, work), opts), c))
}

func (tm *team) back(c command) error {
	r, typed := tm.r, selectionOf(c.words)
	if d := PlanRollbackResend(r, typed, c.flags["to"]); d != nil && c.has("window") {
		_, err := d.ApplyWindowOrExplain(r, c.window())
		tm.logf("hurries")
		tm.send(d)
		return err
	}

	rollback, err := ChooseRollback(r, typed)
	if c.has("to") {
		rollback, err = ChooseRollbackTo(r, c.flags["to"], *typed)
	}
	if err != nil {
		return err
	}
	if rollback.ConfirmationWarning(r, new(Preview)) != "" {
		tm.logf("doubt")
	}

	method, machines := rollback.Method(r), MachinesToRollBack(r, rollback)
	if method != MethodRepublish {
		if verdict, ends := rollback.AbortVerdict(r); ends {
			rollback.From.MemberVerdict = &history.SignedVerdict{Doc: verdict, Signer: "member"}
			tm.end(rollback.From, verdict.State)
			tm.logf("aborts %s", rollback.From.Version)
		}
	}

	if method == MethodAbort {
		if len(machines) == 0 {
			return nil
		}
		rollback = rollback.LimitedTo(r, machines)
	}

	d := rollback.FillRevision(r, tm.newRevision(rollback.To.Version, rollback.Body()))
	notes, err := d.ApplyWindowOrExplain(r, c.window())
	if len(notes) > 0 {
		tm.logf("waits")
	}

	return cmp.Or(err, tm.storeAndSend(d, c))
}

// retry takes the number of a revision, and the machines whose orders it repeats.
func (tm *team) retry(c command) error {
	repeats := map[string]bool{}
	for _, name := range c.words[1:] {
		repeats[name] = true
	}
	d, err := PlanRetry(tm.r, tm.revision(c.words[0]).Batch, repeats, RetryOptions{Timing: new(c.window())}, tm.r.Rights.Now)
	if err == nil {
		tm.send(d)
	}
	return err
}

func (tm *team) revision(number string) *history.Revision {
	n, _ := strconv.ParseInt(number, 10, 64)
	return tm.r.Revision(n)
}

func (tm *team) sync(c command) error {
	req := SyncRequest{RetryFailed: c.has("failed")}
	if len(c.words) > 0 {
		req.OnlyMachines = map[string]bool{c.words[0]: true}
		req.ChangedLabelKeys = []string{releasestate.FreezeLabel, releasestate.WindowLabel}
	}
	if c.has("kept") {
		req.AdoptedVersions = map[int64]bool{tm.revision(c.flags["kept"]).Number: true}
	}
	return tm.runSync(req, c)
}

func (tm *team) again(c command) error {
	req := SyncRequest{ReinstallSelection: selectionOf(c.words), OnlyMachines: map[string]bool{}, ReinstallTiming: c.window()}
	machines, err := ChooseReinstalls(tm.r, *req.ReinstallSelection, c.has("each"))
	if err != nil {
		return err
	}

	for _, m := range machines {
		req.OnlyMachines[m.ID] = true
	}

	if c.has("each") {
		content, _ := NewEntryReplacement(tm.r, machines, archivesOf(c.flags["each"]))
		tm.storeReplacement(content)
	}

	return tm.runSync(req, c)
}

var reasonNames = map[Reason]string{NotSelected: "unselected", VersionCancelled: "cancelled", Frozen: "frozen", ForeignEntry: "foreign",
	ReplacedEntry: "replaced", OtherWindow: "window", OtherAuthor: "author", Asked: "asked", HeldByPlane: "held", Inherited: "inherited"}

// runSync stops after the step that --cut names: "copies" or "cancellations".
func (tm *team) runSync(req SyncRequest, c command) error {
	moves, err := FindEntryMoves(tm.r, req, tm)
	p := New(tm.r, req)
	p.EntryMovesByMachine = moves
	p.PlaneViewByMachine = map[string]*history.Machine{}
	for _, m := range p.MachinesToCrossCheck() { // --plane=NAME gives it the labels of that machine there
		p.PlaneViewByMachine[m.ID] = tm.r.MachineNamed(c.flags["plane"])
	}
	for _, content := range p.ReplacementsForMoves() {
		tm.storeReplacement(content)
	}
	if err != nil || c.flags["cut"] == "copies" {
		return err
	}

	plan, err := p.PlanSync()
	for _, miss := range plan.MissedMachines {
		tm.logf("%s %s", miss.Machine, miss.Error.Code)
	}
	for _, each := range plan.Cancellations {
		cancel(each.Machine, each.OrderToCancel)
		tm.logf("%s loses %s (%s)", each.Machine.Name, cmp.Or(each.OrderToCancel.Release.Version, "removal"), reasonNames[each.Reason])
	}
	if c.has("cut") {
		return err
	}
	for _, d := range plan.Deliveries {
		if plan.WindowFlagAppliesTo(d) {
			d.ApplyWindowOrExplain(tm.r, req.ReinstallTiming)
		}
		tm.send(d)
	}
	return err
}

// list logs what needs attention. With a name, it logs that machine's state instead.
func (tm *team) list(c command) error {
	sum, err := Summarize(tm.r)
	AddSyncObstacles(tm.r, tm, &sum)
	for _, m := range sum.Machines {
		var obstacle string
		if m.SyncObstacle != nil {
			obstacle = m.SyncObstacle.Code
		}
		if slices.Contains(c.words, m.Name) {
			tm.logf("%s, target %s, %s", m.State, cmp.Or(m.TargetVersion, "none"), cmp.Or(m.Why, "-"))
		} else if len(c.words) == 0 && m.RemedyKind+m.ForeignEntryName+obstacle != "" {
			tm.logf("%s: %s %s %s", m.Name, m.RemedyKind, m.ForeignEntryName, obstacle)
		}
	}

	if len(c.words) > 0 {
		return err
	}

	for _, name := range sum.MachinesToCancelOrRemove {
		tm.logf("%s: outdated", name)
	}

	for _, v := range sum.UnsentRevisions {
		tm.logf("%s unsent %v", v.Version, v.RepeatArgs)
	}

	for _, halt := range sum.HaltedVersions {
		tm.logf("%s halts %v, back %v", halt.Version, halt.WaitingMachines, cmp.Or(halt.RollbackHint, new(RollbackHint)).Args)
	}

	if sum.RollbackArgs != nil {
		tm.logf("back %v", sum.RollbackArgs)
	}
	if sum.BlockingProblem != nil {
		tm.logf("%s", sum.BlockingProblem.Code)
	}

	return err
}

// label only stores the labels, like a command that is cut off before its sync.
func (tm *team) label(c command) error {
	m := tm.machine(c.words[0])
	for _, label := range c.words[1:] {
		if key, value, sets := strings.Cut(label, "="); sets {
			m.Labels[key] = value
		} else {
			delete(m.Labels, strings.TrimSuffix(label, "-"))
		}
	}
	return nil
}

// setVersion takes the number of a revision, and a state or one of the words below.
func (tm *team) setVersion(c command) error {
	r, v := tm.r, tm.revision(c.words[0])
	switch c.words[1] {
	case "held":
		v.AuthorRightsErr = history.OnHoldError(v, "its author has left")
	case "adopted":
		v.Signer = "promoted"
	case "by": // the third word is the key that has stored its entries
		v.EntriesSignedBy = c.words[2]
		r.AuthorizedObjects = append(r.AuthorizedObjects, history.Object{Kind: history.KindEntries, RevisionNumber: v.EntriesRevision, SignerTag: history.SignerTag(v.EntriesSignedBy)})
	case "removal":
		v.Version, v.State = "", history.Good
	case "secret-env":
		v.OpenedBody.Env = map[string]wire.Exact{"TOKEN": "1"}
	case "forgotten":
		v.Batch = nil
	case "damaged":
		v.OpenedBody, v.UnreadableErr = nil, fault.New(fault.Failure, "damaged", "it is damaged")
	case "sealed":
		v.OpenedBody, v.UnreadableErr = nil, fault.New(fault.Refused, "no_team_key", "%w", history.ErrNoTeamKey)
	case "pruned":
		delete(tm.entries, v.EntriesRevision)
		r.AuthorizedObjects = slices.DeleteFunc(r.AuthorizedObjects, func(o history.Object) bool { return o.RevisionNumber == v.EntriesRevision })
	case "missing", "lost": // a member has accepted the second
		r.Revisions = slices.DeleteFunc(r.Revisions, func(other *history.Revision) bool { return other == v })
		r.Gaps = []history.Gap{{RevisionNumber: v.Number}}
		if c.words[1] == "lost" {
			r.Indexes = append(r.Indexes, r.IndexAcceptingGaps(history.Header{Number: r.NextNumber(r.Rights.Now)}, 0))
			r.Gaps = nil
		}
	default:
		v.State = c.words[1]
	}

	return nil
}

// changeMachines applies a verb to the named machines, or to all.
func (tm *team) changeMachines(c command) {
	if len(c.words) == 0 {
		c.words = history.NamesOf(tm.r.TeamMachines)
	}

	for _, name := range c.words {
		switch m := tm.machine(name); c.verb {
		case "install":
			tm.finish(m, 0)
		case "fail":
			tm.finish(m, 1)
		case "own-id": // otherwise a former name still selects the machine, as its ID
			m.ID = "m_" + name
		case "crash", "recover":
			for i := range m.Report.HasReleases {
				m.Report.HasReleases[i].Unhealthy = c.verb == "crash"
			}
		case "readmit":
			m.Report = wire.ReleaseMachine{FormerReleases: m.Report.HasReleases}
		case "recreate": // after a restore, before the machine's first check-in
			m.Report = wire.ReleaseMachine{Presence: wire.Never, AdmittedAt: wire.Time{Time: time.Unix(0, 0)}}
		case "never-seen":
			m.Report = wire.ReleaseMachine{Presence: wire.Never, AdmittedAt: wire.Time{Time: tm.r.Rights.Now.Add(time.Second)}}
		case "check-in":
			m.Report.Presence = wire.Present
		case "stop-check":
			m.Report.HasReleases[0].HealthCheckStopped = true
		case "other-release":
			other := wire.ReleaseMark{Name: "base", Version: "v1", Number: 1}
			m.Report.HasReleases = append(m.Report.HasReleases, wire.MachineRelease{ReleaseMark: other})
		case "other-order":
			m.Report.Orders = append(m.Report.Orders, wire.OrderRecord{State: wire.OrderWaiting, Release: &wire.ReleaseMark{Name: "base", Number: 99}})
		case "no-entry-number":
			m.Report.HasReleases[0].EachEntryNumber = 0
		case "left-failing":
			tm.r.VersionsAbandonedUnhealthy = append(tm.r.VersionsAbandonedUnhealthy, tm.revision(c.flags["version"]).Number)
		case "no-basis":
			eachOrder(m, func(o *wire.OrderRecord) { o.ReleaseBasis = nil })
		case "waits":
			eachOrder(m, func(o *wire.OrderRecord) { o.WaitsFor = strings.Split(c.flags["for"], ",") })
		case wire.OrderCancelled, wire.OrderExpired, wire.OrderRefused, wire.OrderRunning:
			eachOrder(m, func(o *wire.OrderRecord) { o.State, o.Code = c.verb, c.flags["code"] })
		default:
			panic("unknown command " + c.verb)
		}
	}
}

// stories has, by its name, each story with the result of its last command.
type stories map[string][2]string

// check plays each story after a common beginning.
func (all stories) check(t *testing.T, beginning string) {
	t.Helper()
	for name, story := range all {
		if got := newTeam().play(beginning + story[0]); got != story[1] {
			t.Errorf("%s: got %q, want %q", name, got, story[1])
		}
	}
}

// ask plays each story after a common beginning, and compares the answer to a question instead of the last command's result.
func ask[T any](t *testing.T, beginning string, question func(*team) T, all stories) {
	t.Helper()
	for name, story := range all {
		tm := newTeam()
		tm.play(beginning + story[0])
		if got := fmt.Sprint(question(tm)); got != story[1] {
			t.Errorf("%s: got %q, want %q", name, got, story[1])
		}
	}
}
