package order

import (
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOrderIsStuckAfterThreeWindows(t *testing.T) {
	noon := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	o := Order{State: wire.OrderWaiting, SubmittedAt: noon, ExpiresAt: noon.AddDate(0, 0, 30), WaitReasons: []string{wire.OrderOutsideWindow}}
	o.Extra.Window.Daily, _ = wire.ParseDailyWindow("02:00-04:00")
	for nights, want := range []bool{false, false, false, true} {
		if got := o.IsStuck(&wire.Machine{Presence: wire.Present}, noon.AddDate(0, 0, nights)); got != want {
			t.Errorf("after %d nights, stuck is %t", nights, got)
		}
	}
}

func TestDownloadBeyondItsWindowIsStuck(t *testing.T) {
	o := Order{State: wire.OrderRunning, Extra: Extra{Phase: wire.PhaseDownload, Window: Window{Daily: "02:00-04:00", ShiftKnown: true}}}
	for hour, want := range map[int]bool{3: false, 4: false, 5: true} {
		if got := o.IsStuck(&wire.Machine{Presence: wire.Present}, time.Date(2027, 1, 1, hour, 0, 0, 0, time.UTC)); got != want {
			t.Errorf("at %d o'clock, stuck is %t", hour, got)
		}
	}
}

func TestOrderIsStuckAfterThreeSundays(t *testing.T) {
	friday := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	o := Order{State: wire.OrderWaiting, SubmittedAt: friday, ExpiresAt: friday.AddDate(0, 0, 30), WaitReasons: []string{wire.OrderOutsideWindow}}
	o.Extra.Window.Daily = "sun 02:00-04:00"
	for days, want := range map[int]bool{4: false, 15: false, 16: true} {
		if got := o.IsStuck(&wire.Machine{Presence: wire.Present}, friday.AddDate(0, 0, days)); got != want {
			t.Errorf("after %d days, stuck is %t", days, got)
		}
	}
}

func TestFirstInstallationsKeepTheirSequence(t *testing.T) { // R51
	for name, c := range map[string]struct {
		hour            int
		hasBase, hasApp bool
		held            bool // the plane holds the order of base as outdated
		want            string
	}{
		"a new machine by day":   {hour: 12, want: "other"},
		"a new machine at night": {hour: 3, want: "base"},
		"a held first order":     {hour: 3, held: true, want: "other"},
		"an update of base":      {hour: 12, hasBase: true, want: "app"},
		"an update of app":       {hour: 12, hasApp: true, want: "app"},
	} {
		now := time.Date(2027, 1, 1, c.hour, 0, 0, 0, time.UTC)
		var queue []QueueEntry
		for i, id := range []string{"base", "app", "other"} {
			extra := Extra{RunsInTurn: true, ReleaseSinceVersion: int64(i), Release: &wire.ReleaseMark{Name: id, Version: "v1", Number: 1}}
			queue = append(queue, QueueEntry{OrderNumber: uint64(i + 1), ID: id, ExpiresAt: now.Add(time.Hour), Extra: extra})
		}

		queue[0].Extra.Window = Window{Daily: "02:00-04:00", ShiftKnown: true}
		queue[0].Extra.MachineHadRelease = c.hasBase
		queue[0].BasisConflicts = c.held
		queue[1].Extra.MachineHadRelease = c.hasApp
		queue[2].Extra.Release = nil
		ApplyReleaseRules(queue, now)
		if i := NextToDeliver(queue, Claim{MachineIdle: true}, now); i < 0 || queue[i].ID != c.want {
			t.Errorf("%s: got order %d, want %s", name, i, c.want)
		}
	}
}

func TestReplacementPassesOnlyItsOwnHealthHold(t *testing.T) { // R53
	for name, c := range map[string]struct {
		base, app wire.OrderBasis
		want      string // "" for no order
	}{
		"a new machine":                     {},
		"the old machine ran both":          {base: wire.OrderBasis{InheritedVersion: true}, app: wire.OrderBasis{InheritedVersion: true}, want: "base"},
		"it ran only the later release":     {app: wire.OrderBasis{InheritedVersion: true}},
		"a user names it for the later one": {app: wire.OrderBasis{Urgent: true}, want: "app"},
	} {
		now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
		var queue []QueueEntry
		for i, basis := range []wire.OrderBasis{c.base, c.app} {
			id := []string{"base", "app"}[i]
			extra := Extra{RunsInTurn: true, ReleaseSinceVersion: int64(i), Release: &wire.ReleaseMark{Name: id, Version: "v1", Number: 1}, SignedBasis: &basis}
			e := QueueEntry{OrderNumber: uint64(i + 1), ID: id, ExpiresAt: now.Add(time.Hour), Extra: extra}
			e.VersionUnhealthy = e.RespectsHealthHold() // both versions fail everywhere
			queue = append(queue, e)
		}

		ApplyReleaseRules(queue, now)
		got := ""
		if i := NextToDeliver(queue, Claim{MachineIdle: true}, now); i >= 0 {
			got = queue[i].ID
		}
		if got != c.want {
			t.Errorf("%s: the machine gets the order %q, want %q", name, got, c.want)
		}
	}
}

func TestWindowIsMissedOnlyIfTheMachineHeldTheOrder(t *testing.T) {
	idle, session, fullDisk := Claim{MachineIdle: true}, Claim{}, Claim{MachineIdle: true, HoldReason: "disk_floor"}
	for name, c := range map[string]struct {
		claims  map[int]Claim // by the hour; the window is open from 2 to 4
		gate    string
		running *Extra
		want    bool
	}{
		"a forgotten session":           {claims: map[int]Claim{3: session}, want: true},
		"a blocker":                     {claims: map[int]Claim{3: fullDisk}, want: true},
		"a hung order":                  {claims: map[int]Claim{3: session}, running: &Extra{}, want: true},
		"a session that ended too late": {claims: map[int]Claim{3: session, 5: idle}, want: true},
		"a session that ended in time":  {claims: map[int]Claim{2: session, 3: idle}},
		"a session outside the window":  {claims: map[int]Claim{1: session, 5: session}},
		"no slot":                       {claims: map[int]Claim{3: session}, gate: wire.OrderWaitsSlot},
		"a canary":                      {claims: map[int]Claim{3: fullDisk}, gate: wire.OrderWaitsCanary},
		"an earlier release":            {claims: map[int]Claim{3: {HoldReason: wire.CodeOrderAlone}}, running: &Extra{Release: &wire.ReleaseMark{}}},
	} {
		at := func(hour int) time.Time { return time.Date(2027, 1, 1, hour, 0, 0, 0, time.UTC) }
		o := Order{SeqNumber: 2, State: wire.OrderWaiting, RunsAlone: true, SubmittedAt: at(0), ExpiresAt: at(100), WaitReasons: []string{wire.OrderOutsideWindow}}
		o.Extra.Window.Daily = "02:00-04:00"
		queue := []QueueEntry{o.QueueEntry()}
		queue[0].HoldReason = c.gate
		if c.running != nil {
			queue = append(queue, QueueEntry{OrderNumber: 1, ID: "first", Claimed: true, Extra: *c.running})
		}

		for hour := range 7 {
			if claim, ok := c.claims[hour]; ok {
				claim.HeldOrderIDs = []string{"first"}
				for _, e := range RecordClaimInQueue(queue, claim, at(hour)) {
					o.Extra = e.Extra
				}
				if again := RecordClaimInQueue(queue, claim, at(hour).Add(1500*time.Millisecond)); len(again) > 0 {
					t.Errorf("%s: repeating a claim causes a write", name)
				}
			}

			if got := o.IsStuck(&wire.Machine{Presence: wire.Present}, at(hour)); got != (c.want && hour >= 4) {
				t.Errorf("%s: at %d o'clock, stuck is %t", name, hour, got)
			}
		}
	}
}

func TestRepairPassesLaterVersionOnlyUntilThatIsDue(t *testing.T) { // R51
	for name, c := range map[string]struct {
		hour    int
		repairs bool
		want    string // "" for no order
	}{
		"a repair outside the window":    {hour: 12, repairs: true, want: "v1"},
		"a repair in the window":         {hour: 3, repairs: true, want: "v2"},
		"a new version that is outdated": {hour: 12},
	} {
		now := time.Date(2027, 1, 1, c.hour, 0, 0, 0, time.UTC)
		var queue []QueueEntry
		for i, version := range []string{"v1", "v2"} {
			extra := Extra{MachineHadRelease: true, SubmitterRank: RankManager, Release: &wire.ReleaseMark{Name: "app", Version: version, Number: int64(i + 1)}}
			queue = append(queue, QueueEntry{OrderNumber: uint64(i + 1), ID: version, ExpiresAt: now.Add(time.Hour), Extra: extra})
		}

		queue[0].Extra.RepeatsInstalledVersion = c.repairs
		queue[1].Extra.Window = Window{Daily: "02:00-04:00", ShiftKnown: true}
		ApplyReleaseRules(queue, now)
		got := ""
		if i := NextToDeliver(queue, Claim{MachineIdle: true}, now); i >= 0 {
			got = queue[i].ID
		}
		if got != c.want {
			t.Errorf("%s: the machine gets the order %q, want %q", name, got, c.want)
		}
	}
}

func TestWindowOfWrongClockBlocksNoOtherOrder(t *testing.T) { // R37
	o := Order{State: wire.OrderClaimed, Extra: Extra{RunsInTurn: true, Window: Window{Daily: "02:00-04:00", ShiftKnown: true}}}
	three := time.Date(2027, 1, 1, 3, 0, 0, 0, time.UTC)
	o.ApplyReport(&wire.OrderReport{State: wire.OrderWaiting, Code: wire.CodeClockSkew}, three)

	expires := three.Add(time.Hour)
	q := []QueueEntry{
		{OrderNumber: 1, ID: "windowed", ExpiresAt: expires, RetryAt: o.RetryAt, Extra: o.Extra},
		{OrderNumber: 2, ID: "later", ExpiresAt: expires, Extra: Extra{RunsInTurn: true}},
	}
	for after, want := range map[time.Duration]int{time.Minute: 1, wire.ClockSkewRetryDelay: 0} {
		if got := NextToDeliver(q, Claim{MachineIdle: true}, three.Add(after)); got != want {
			t.Errorf("after %v: got entry %d, want %d", after, got, want)
		}
	}
}

// The machine's zone is an hour ahead of UTC, and its clock another hour.
func TestWindowShowsClockSkewWhileClocksDisagree(t *testing.T) { // R37
	m := &wire.Machine{Presence: wire.Present, Facts: map[string]string{wire.FactUTCOffset: "+01:00"}}
	m.Readiness.Blockers = []wire.Blocker{{Code: wire.CodeClockFarOff, Severity: wire.SeverityWarn}}
	o := Order{State: wire.OrderWaiting, Extra: Extra{Window: Window{Daily: "02:00-04:00", ShiftKnown: true, LocalTimeShiftS: 7200}}}
	for hour, want := range []bool{true, false, true, false} {
		got := o.machineWaitReasons(m, time.Date(2027, 1, 1, hour, 30, 0, 0, time.UTC))
		if slices.Contains(got, wire.CodeClockSkew) != want {
			t.Errorf("at %d:30 UTC: got the reasons %v, want clock_skew: %t", hour, got, want)
		}
	}
}
