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
		r := historytest.Plain("v1 good", c.version)
		historytest.AddMachine(r, "current", 2)
		historytest.AddMachine(r, "waiting", 1, "2 waiting")
		historytest.AddMachine(r, "catching-up", 1, "2 waiting").Report.Orders[0].Batch = "another"
		if !c.allServed {
			historytest.AddMachine(r, "behind", 1)
			historytest.AddMachine(r, "failed", 1, "2 refused")
		}
		typed := *r.Latest().Content
		typed.Work.Release = nil
		if c.asJob {
			r.Latest().Content, r.Latest().Unreadable = nil, history.ErrNoTeamKey
		}
		window := orderspec.Work{NotBefore: historytest.Now.Add(time.Hour), Until: historytest.Now.Add(2 * time.Hour), Life: time.Minute}
		typed.Work = window
		draft := Publication{Options: Options{WithEach: true, ExpiryChosen: true}}
		got, err := PlanRepetition(r, r.Latest(), draft, &typed, r.Machines, historytest.Now)
		if historytest.CodeOf(err) != c.code {
			t.Errorf("%s: %v", name, err)
		}
		if err != nil {
			continue
		}
		if describeDelivery(got.Delivery) != c.want || historytest.NamesOf(got.Waiting) != c.waits {
			t.Errorf("%s: got %q, and waits for %q", name, describeDelivery(got.Delivery), historytest.NamesOf(got.Waiting))
		}
		if got.UploadsOwnFiles != c.asJob || got.FromDraft != c.asJob {
			t.Errorf("%s: uploads files: %v; has them: %v", name, got.UploadsOwnFiles, got.FromDraft)
		}
		work := got.Content.Work
		if work.NotBefore != window.NotBefore || work.Until != window.Until || work.Life != window.Life || !got.WithEach || !got.ExpiryChosen {
			t.Errorf("%s: the orders lack an option of the command line", name)
		}
		if work.Release == nil || *work.Release != r.Mark() {
			t.Errorf("%s: the orders are for %v", name, work.Release)
		}
	}
}

func TestOnlyLatestVersionThatCanBeProvedKeepsItsNumber(t *testing.T) {
	for _, c := range []struct {
		versions       string
		hasBatch, want bool
	}{{"v1 good", false, true}, {"v1 unproven", true, true}, {"v1 unproven", false, false}, {"v1 good,v2 good", true, false}} {
		r := historytest.Plain(strings.Split(c.versions, ",")...)
		v := r.LastNamed("v1")
		if !c.hasBatch {
			v.Batch = nil
		}
		if CanRepeat(r, v) != c.want {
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
		r := historytest.Plain("v1 good", "v2 good", "v3 failed")
		historytest.AddMachine(r, "failed", 1, "3 refused")
		historytest.AddMachine(r, "fixed", 3)
		historytest.AddMachine(r, "waiting", 1, "3 waiting")
		historytest.AddMachine(r, "left", 1)
		historytest.AddMachine(r, "new", 0)
		v := r.Revision(c.number)
		v.Batch.About = &wire.BatchAbout{Release: new(v.Mark())}
		repeats := map[string]bool{"failed": true, "fixed": true, "waiting": true, "left": false}
		d, err := PlanRetry(r, v.Batch, repeats, RetryOptions{New: c.addNew, Window: new(orderspec.Window)}, historytest.Now)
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
		r := historytest.Plain()
		historytest.AddMachine(r, c.machine, 0)
		if got := RoundFor(&wire.Batch{State: c.state, Round: 1}, map[string]bool{"member": true}, r.Machines); got != c.want {
			t.Errorf("%+v: got the round %d", c, got)
		}
	}
}
