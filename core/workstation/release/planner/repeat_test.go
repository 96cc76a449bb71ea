package planner

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestVersionThatIsGivenAgainAddsOnlyWhatIsMissing(t *testing.T) { // R53
	for name, c := range map[string]struct {
		version           string
		asJob, allServed  bool
		want, waits, code string
	}{
		"a good version":         {version: "v2 good", want: "2 catch-up: behind failed"},
		"no machine lacks it":    {version: "v2 good", allServed: true, want: "2 catch-up: ", waits: "waiting"},
		"an unproven version":    {version: "v2 unproven", want: "2 round: behind failed", waits: "waiting"},
		"a failed version":       {version: "v2 failed", want: "2 round: behind failed", waits: "waiting"},
		"a job gives it":         {version: "v2 good job", asJob: true, want: "2 catch-up: behind failed"},
		"its publisher has left": {version: "v2 good gone", code: history.CodeHeld},
	} {
		r := historytest.NewRelease("v1 good", c.version)
		historytest.AddMachine(r, "current", 2)
		historytest.AddMachine(r, "waiting", 1, "2 waiting")
		historytest.AddMachine(r, "catching-up", 1, "2 waiting").Report.Orders[0].Batch = "another"
		if !c.allServed {
			historytest.AddMachine(r, "behind", 1)
			historytest.AddMachine(r, "failed", 1, "2 refused")
		}

		typed := *r.LatestVersionChange().OpenedBody
		typed.Work.Release = nil
		if c.asJob {
			r.LatestVersionChange().OpenedBody, r.LatestVersionChange().UnreadableErr = nil, history.ErrNoTeamKey
		}

		window := orderspec.Work{NotBefore: historytest.Now.Add(time.Hour), ValidUntil: historytest.Now.Add(2 * time.Hour), Lifetime: time.Minute}
		typed.Work = window
		draft := Publication{SendEachToUnjoined: true, ExpiryChosen: true}
		got, err := PlanRepetition(r, r.LatestVersionChange(), draft, &typed, r.TeamMachines, historytest.Now)
		if historytest.CodeOf(err) != c.code {
			t.Errorf("%s: PlanRepetition: got %v, want code %v", name, err, c.code)
		}
		if err != nil {
			continue
		}

		if describeDelivery(got.Delivery) != c.want || historytest.NamesOf(got.MachinesWithOpenOrders) != c.waits {
			t.Errorf("%s: got %q, and waits for %q", name, describeDelivery(got.Delivery), historytest.NamesOf(got.MachinesWithOpenOrders))
		}
		if got.UsesJobsOwnFiles != c.asJob || got.FilesFromCommandLine != c.asJob {
			t.Errorf("%s: uploads files: %v; has them: %v", name, got.UsesJobsOwnFiles, got.FilesFromCommandLine)
		}

		work := got.OrderBody.Work
		if work.NotBefore != window.NotBefore || work.ValidUntil != window.ValidUntil || work.Lifetime != window.Lifetime || !got.SendEachToUnjoined || !got.ExpiryChosen {
			t.Errorf("%s: the orders lack an option of the command line", name)
		}
		if work.Release == nil || *work.Release != r.LatestMark() {
			t.Errorf("%s: the orders are for %v", name, work.Release)
		}
	}
}

func TestOnlyLatestVersionThatCanBeProvedKeepsItsNumber(t *testing.T) {
	for _, c := range []struct {
		versions       string
		hasBatch, want bool
	}{{"v1 good", false, true}, {"v1 unproven", true, true}, {"v1 unproven", false, false}, {"v1 good,v2 good", true, false}} {
		r := historytest.NewRelease(strings.Split(c.versions, ",")...)
		v := r.LatestVersionNamed("v1")
		if !c.hasBatch {
			v.Batch = nil
		}
		if canReuseRevision(r, v) != c.want {
			t.Errorf("%+v: got the opposite", c)
		}
	}
}

func TestRetryOrdersOnlyMachinesThatLackVersion(t *testing.T) {
	for _, c := range []struct {
		number     int64
		addNew     bool
		want, code string
	}{{3, false, "3 round: failed", ""}, {3, true, "3 round: failed new", ""}, {2, false, "2 round: failed waiting", ""}, {1, false, "", wire.OrderReplaced}} {
		r := historytest.NewRelease("v1 good", "v2 good", "v3 failed")
		historytest.AddMachine(r, "failed", 1, "3 refused")
		historytest.AddMachine(r, "fixed", 3)
		historytest.AddMachine(r, "waiting", 1, "3 waiting")
		historytest.AddMachine(r, "left", 1)
		historytest.AddMachine(r, "new", 0)

		v := r.Revision(c.number)
		v.Batch.About = &wire.BatchAbout{Release: new(v.Mark())}
		repeats := map[string]bool{"failed": true, "fixed": true, "waiting": true, "left": false}
		d, err := PlanRetry(r, v.Batch, repeats, RetryOptions{AddNewMachines: c.addNew, Timing: new(orderspec.TimingFlags)}, historytest.Now)
		if historytest.CodeOf(err) != c.code || err == nil && describeDelivery(d) != c.want {
			t.Errorf("%+v: got %+v, %v", c, d, err)
		}
	}
}

func TestOnlyNewMachinesJoinRunningRound(t *testing.T) {
	for _, c := range []struct {
		state, machine string
		want           int
	}{{wire.BatchActive, "new", 1}, {wire.BatchPaused, "new", 1}, {wire.BatchActive, "member", 2}, {wire.BatchFailed, "new", 2}} {
		r := historytest.NewRelease()
		historytest.AddMachine(r, c.machine, 0)
		if got := BatchRoundForMachines(&wire.Batch{State: c.state, Round: 1}, map[string]bool{"member": true}, r.TeamMachines); got != c.want {
			t.Errorf("%+v: got the round %d", c, got)
		}
	}
}

func TestPromotionThatAddsNothing(t *testing.T) { // R53
	stories{
		"it is done":                              {"promote v2; install b; expired; promote v2 role=kiosk", ""},
		"a later version is for the machine":      {"publish v3 b; install; promote v2 b", "error replaced"},
		"or only for the pilot":                   {"label a site=y; publish v3 a; install; promote v2 site=y", ""},
		"a version that later ones have replaced": {"publish v3 a; install; promote v2 b", "b v2"},
		"one that only some have left":            {"promote v2 b; install; back b; install; promote v2 c", "c v2"},
		"a good promotion still has orders":       {"promote v2 b c; install b; label d; promote v2 role=kiosk", "d v2"},
		"a retry of the version":                  {"promote v2 b; retry 2 b", ""},
		"a retry of a replaced version":           {"publish v3; install; retry 2 a", "error replaced"},
		"a retry behind a trial":                  {"label d; publish v3; retry 1 d", "d v1"},
		"a repetition after a gap":                {"publish v3 b; set 3 missing; publish v2 a", "a v2"},
		"one of an undecided version":             {"publish v3 b; set 2 undecided; publish v2 a", "a v2"},
		"one that is running": {"label b fleet.window=sun; publish v3 b; fail; running; publish v3 b --window=any",
			"repeats 3, 0 warnings"},
	}.check(t, "publish v1; install; publish v2 a; install; ")
}

func TestVersionNeverChanges(t *testing.T) { // R53
	tm := newTeam()
	tm.play("publish v1 --window=sun; install")
	v := tm.r.LatestVersionChange()
	v.ContentDigest, _ = v.OpenedBody.Digest(v)
	v.DigestWithoutWindow, _ = v.OpenedBody.WithoutWindow().Digest(v)

	for name, c := range map[string]struct {
		scope, code string
		change      func(*orderspec.Work)
		repeats     bool
	}{
		"the same":           {"role=kiosk", "", func(*orderspec.Work) {}, true},
		"first entries":      {"role=kiosk", CodeVersionDiffers, func(w *orderspec.Work) { w.EachName = "each" }, false},
		"no window":          {"role=kiosk", CodeVersionDiffers, func(w *orderspec.Work) { w.Window = "" }, false},
		"for other machines": {"a", "", func(w *orderspec.Work) { w.Window = "" }, false},
	} {
		work := *v.OpenedBody
		c.change(&work.Work)
		got, err := Publication{Version: "v1", ScopeDigest: []byte(c.scope)}.FindRepeatedRevision(tm.r, &work)
		if historytest.CodeOf(err) != c.code || (got == v) != c.repeats {
			t.Errorf("%s: got %v, %v", name, got != nil, err)
		}
	}
}
