package batch

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestWindowMustOpenBeforeExpiry(t *testing.T) {
	saturday := time.Date(2027, 1, 2, 0, 0, 0, 0, time.UTC)
	for offset, hours := range map[string]time.Duration{"+00:00": 26, "+09:00": 17, "-05:00": 31, "": 12, "nonsense": 12} {
		w := MachineWindow{"sun 02:00-04:00", offset}
		opens := saturday.Add(hours * time.Hour)
		if w.mayOpenBetween(saturday, opens) || !w.mayOpenBetween(saturday, opens.Add(time.Minute)) {
			t.Errorf("with the offset %q, the window should first open at %v", offset, opens)
		}
	}
}

func TestWindowMustOpenBeforeBucketURLsExpire(t *testing.T) {
	// An order with files in a bucket lasts six days, so from this time on it ends on Sunday at 02:00, as the window opens.
	monday := time.Date(2027, 1, 4, 2, 0, 0, 0, time.UTC)
	const month = 30 * 24 * time.Hour
	files := []orderspec.FileName{orderspec.BaseName("build")}
	bucket := new(localstate.Depot)

	builtIn := &localstate.Depot{Storage: depot.BuiltIn{}}
	for name, test := range map[string]struct {
		depot *localstate.Depot
		work  orderspec.Work
		now   time.Time
		hint  string // empty if the machine gets its order
	}{
		"files in a bucket":   {bucket, orderspec.Work{Files: files, Lifetime: month}, monday, submitLaterAdvice},
		"--fetch to a bucket": {bucket, orderspec.Work{FetchPaths: []wire.Exact{"log"}, Lifetime: month}, monday, submitLaterAdvice},
		"a minute later":      {bucket, orderspec.Work{Files: files, Lifetime: month}, monday.Add(time.Minute), ""},
		"no files":            {bucket, orderspec.Work{Lifetime: month}, monday, ""},
		"the built-in depot":  {builtIn, orderspec.Work{Files: files, Lifetime: month}, monday, ""},
		"an earlier expiry":   {bucket, orderspec.Work{Files: files, Lifetime: time.Hour}, monday, "a later --expires"},
	} {
		t.Run(name, func(t *testing.T) {
			po := &PendingOrder{job: &Job{Work: test.work}, labelWindow: "sun 02:00-04:00", agent: planeclient.AgentSupport{UTCOffset: "+00:00"}}
			p := &Plan{Pending: []*PendingOrder{po}, client: &Client{Depot: test.depot}}
			p.failExpiringBeforeWindow(test.now)
			switch f := fault.Of(po.Err); {
			case test.hint == "" && f != nil:
				t.Errorf("want an order, got %v", f)
			case test.hint != "" && (f == nil || f.Code != CodeWindowUnusable || !strings.Contains(f.Hint, test.hint)):
				t.Errorf("want a refusal with the hint %q, got %+v", test.hint, f)
			}
		})
	}
}

func TestOldAgentGetsNoOrderWithoutItsWindow(t *testing.T) {
	labelled := &PendingOrder{job: new(Job), agent: planeclient.AgentSupport{IsTooOld: true}, labelWindow: "02:00-04:00"}
	other := &PendingOrder{job: labelled.job, agent: labelled.agent}
	if labelled.isSupported() || !other.isSupported() {
		t.Errorf("got an order for the labelled machine: %t, and for the other: %t", labelled.isSupported(), other.isSupported())
	}
}
