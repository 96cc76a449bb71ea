package batch

import (
	"testing"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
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

func TestOlderProgramGetsNoOrderWithoutItsWindow(t *testing.T) {
	for feature, window := range map[string]wire.DailyWindow{wire.FeatureWindows: "02:00-04:00", wire.FeatureWeekdays: "sun"} {
		lacks := planeclient.Lacks{feature: true}
		labelled := &Addressee{job: new(Job), lacks: lacks, labelWindow: window}
		other := &Addressee{job: labelled.job, lacks: lacks}
		p := &Plan{Addressees: []*Addressee{labelled, other}}
		if err := checkAgents(p.Addressees); err != nil || fault.CodeOf(labelled.LeftOut) != tooold.CodeAgent || other.LeftOut != nil {
			t.Errorf("an agent without %s: %v, %v and %v", feature, err, labelled.LeftOut, other.LeftOut)
		}
		if p.markOlder(planeclient.Older{Plane: lacks}, false) == nil {
			t.Errorf("a plane without %s gets the orders", feature)
		}
	}
}
