package release

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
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
		"its publisher has left": {version: "v2 good gone", code: CodeHeld},
	} {
		r := testRelease("v1 good", c.version)
		r.addMachine("current", 2)
		r.addMachine("waiting", 1, "2 waiting")
		r.addMachine("catching-up", 1, "2 waiting").report.Orders[0].Batch = "another"
		if !c.allServed {
			r.addMachine("behind", 1)
			r.addMachine("failed", 1, "2 refused")
		}
		typed := *r.latest().body
		typed.Work.Release = nil
		if c.asJob {
			r.latest().body, r.latest().unreadable = nil, errNoTeamKey
		}
		window := orderspec.Work{NotBefore: testNow.Add(time.Hour), Until: testNow.Add(2 * time.Hour), Life: time.Minute}
		draft := Draft{Each: "secrets", Job: batch.Job{Work: window, WithEach: true, ExpiryChosen: true}}
		got, err := r.planRepetition(r.latest(), draft, &typed, r.machines, testNow)
		if codeOf(err) != c.code {
			t.Errorf("%s: %v", name, err)
		}
		if err != nil {
			continue
		}
		if describeDelivery(got.delivery) != c.want || namesOf(got.waiting) != c.waits {
			t.Errorf("%s: got %q, and waits for %q", name, describeDelivery(got.delivery), namesOf(got.waiting))
		}
		if got.uploadsOwnFiles != c.asJob || (got.addEntries == "") != c.asJob {
			t.Errorf("%s: uploads files: %v; adds the entries of %q", name, got.uploadsOwnFiles, got.addEntries)
		}
		work := got.body.Work
		if work.NotBefore != window.NotBefore || work.Until != window.Until || work.Life != window.Life || !got.withEach || !got.expiryChosen {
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
		r := testRelease(strings.Split(c.versions, ",")...)
		v := r.lastNamed("v1")
		if !c.hasBatch {
			v.batch = nil
		}
		if r.canRepeat(v) != c.want {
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
		r := testRelease("v1 good", "v2 good", "v3 failed")
		r.addMachine("failed", 1, "3 refused")
		r.addMachine("fixed", 3)
		r.addMachine("waiting", 1, "3 waiting")
		r.addMachine("left", 1)
		r.addMachine("new", 0)
		v := r.revision(c.number)
		v.batch.About = &wire.BatchAbout{Release: new(v.Mark())}
		repeats := map[string]bool{"failed": true, "fixed": true, "waiting": true, "left": false}
		d, err := r.planRetry(v.batch, repeats, RetryOptions{New: c.addNew, Window: new(orderspec.Window)}, testNow)
		if codeOf(err) != c.code || err == nil && describeDelivery(d) != c.want {
			t.Errorf("%+v: got %+v, %v", c, d, err)
		}
	}
}

func TestOnlyNewMachinesJoinRunningRound(t *testing.T) {
	for _, c := range []struct {
		state, machine string
		want           int
	}{{wire.BatchActive, "new", 1}, {wire.BatchPaused, "new", 1}, {wire.BatchActive, "member", 2}, {wire.BatchFailed, "new", 2}} {
		r := testRelease()
		r.addMachine(c.machine, 0)
		if got := roundFor(&wire.Batch{State: c.state, Round: 1}, map[string]bool{"member": true}, r.machines); got != c.want {
			t.Errorf("%+v: got the round %d", c, got)
		}
	}
}
