package availability

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"
	"time"
	_ "time/tzdata"

	"pgregory.net/rapid"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

// The model divides February to May into steps, and judges each step by itself. Summer time begins on March 29.
const (
	step  = 30 * time.Minute
	steps = 120 * 48
	never = math.MaxInt
)

var berlin, _ = time.LoadLocation("Europe/Berlin")

func timeOf(i int) time.Time {
	return time.Date(2026, 2, 1, 0, 0, 0, 0, berlin).Add(time.Duration(i) * step)
}

func stepOf(t time.Time) int { return int(t.Sub(timeOf(0)) / step) }

// drawStep favors local midnights, so that events often begin or end exactly where the report does.
func drawStep(t *rapid.T, label string) int {
	day := rapid.IntRange(0, 118).Draw(t, label+" day")
	if rapid.IntRange(0, 4).Draw(t, label+" at the clock change") == 4 {
		day = 56 + day%2
	}

	midnight := stepOf(timeOf(0).AddDate(0, 0, day))
	if rapid.Bool().Draw(t, label+" at midnight") {
		return midnight
	}
	return midnight + rapid.IntRange(1, 47).Draw(t, label+" offset")
}

// timeline has, for each step, the number of the period that contains it, or 0.
type timeline [steps]int

// drawTimeline also returns the periods as events. The last one can be ongoing.
func drawTimeline(t *rapid.T, machine, kind string) (line *timeline, events []wire.Event) {
	var edges []int
	for range rapid.IntRange(0, 9).Draw(t, kind) {
		edges = append(edges, drawStep(t, kind))
	}
	slices.Sort(edges)
	edges = append(edges, steps)

	line = new(timeline)
	for n := 0; n+1 < len(edges); n += 2 {
		for i := edges[n]; i < edges[n+1]; i++ {
			line[i] = n + 1
		}
		seconds := int64(timeOf(edges[n+1]).Sub(timeOf(edges[n])).Seconds())
		events = append(events, wire.Event{At: wire.Time{Time: timeOf(edges[n])}, Machine: machine, Kind: kind, DurationS: &seconds})
	}
	return line, events
}

// modelDevice has its times as steps.
type modelDevice struct {
	joined, replaced, completeFrom, knownUntil int
	absent, unhealthy                          *timeline
}

// inService returns the device that serves at a step, or nil.
func inService(devices []modelDevice, i int) *modelDevice {
	if i >= devices[len(devices)-1].replaced {
		return nil
	}
	for n, d := range slices.Backward(devices) {
		if i < d.joined || (n > 0 && i < devices[n-1].replaced) {
			continue
		}
		if i >= d.knownUntil {
			return nil
		}
		return &devices[n]
	}
	return nil
}

type totals struct {
	counted, offline, unhealthy, longest int64
	outages                              int
	historyFrom                          int64
}

func modelTotals(devices []modelDevice, planeDown *timeline, since, until int) (want totals) {
	const seconds = int64(step / time.Second)
	type outage struct {
		device *modelDevice
		number int
	}

	outages := map[outage]int64{}
	for i := since; i < until; i++ {
		switch d := inService(devices, i); {
		case d == nil:
		case i < d.completeFrom:
			want = totals{historyFrom: timeOf(i + 1).Unix()}
			clear(outages)
		case planeDown[i] != 0:
		case d.absent[i] != 0:
			want.counted += seconds
			want.offline += seconds
			outages[outage{d, d.absent[i]}] += seconds
		case d.unhealthy[i] != 0:
			want.counted += seconds
			want.unhealthy += seconds
		default:
			want.counted += seconds
		}
	}

	want.outages = len(outages)
	for _, length := range outages {
		want.longest = max(want.longest, length)
	}
	return want
}

// drawDevice adds a device to the history.
func drawDevice(t *rapid.T, number int, hasSuccessor bool, history *wire.Events) (modelDevice, lookup.Device) {
	sometimes := func(label string, otherwise int) int {
		if rapid.IntRange(0, 3).Draw(t, "has "+label) == 3 {
			return drawStep(t, label)
		}
		return otherwise
	}

	id := fmt.Sprint("m_", number)
	m := modelDevice{joined: never, replaced: sometimes("replaced", never), completeFrom: sometimes("dropped", 0),
		knownUntil: sometimes("deleted", steps)}
	if hasSuccessor {
		m.replaced = drawStep(t, "replaced")
	}
	d := lookup.Device{ID: id, Name: id}
	if m.replaced != never {
		d.Replaced = &wire.Replacement{SuccessorID: fmt.Sprint("m_", number+1), At: wire.Time{Time: timeOf(m.replaced)}}
	}

	coverage := wire.EventCoverage{From: wire.TimeOrNil(timeOf(m.completeFrom))}
	if rapid.IntRange(0, 7).Draw(t, "never joins") < 7 {
		m.joined = drawStep(t, "joined")
		coverage.JoinedAt = wire.TimeOrNil(timeOf(m.joined))
		coverage.Until = wire.TimeOrNil(timeOf(m.knownUntil))
	}
	history.CoverageByMachine[id] = coverage

	var absences, failures []wire.Event
	m.absent, absences = drawTimeline(t, id, wire.EventAbsent)
	m.unhealthy, failures = drawTimeline(t, id, wire.EventUnhealthy)
	kept := slices.DeleteFunc(slices.Concat(absences, failures), func(e wire.Event) bool { return !e.End().After(coverage.From.Time) })
	history.Events = append(history.Events, kept...)
	return m, d
}

func TestSummaryAgreesWithStepByStepModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		planeDown, events := drawTimeline(t, "", wire.EventPlaneDown)
		history := wire.Events{Events: events, CoverageByMachine: map[string]wire.EventCoverage{}}

		var model []modelDevice
		var devices []lookup.Device
		count := rapid.IntRange(1, 3).Draw(t, "devices")
		for n := range count {
			m, d := drawDevice(t, n, n < count-1, &history)
			model = append(model, m)
			devices = append(devices, d)
		}
		history.SortByTime()
		latest := devices[count-1]
		devices = rapid.Permutation(devices).Draw(t, "order")

		periods := [][2]int{{0, steps}, {drawStep(t, "since"), drawStep(t, "until")}}
		for month := range 3 {
			periods = append(periods, [2]int{stepOf(timeOf(0).AddDate(0, month, 0)), stepOf(timeOf(0).AddDate(0, month+1, 0))})
		}

		for _, period := range periods {
			since, until := min(period[0], period[1]), max(period[0], period[1])
			rows := Summarize(devices, history, Period{timeOf(since), timeOf(until)}).Machines
			if at := latest.ReplacedAt(); !at.IsZero() && at.Before(timeOf(since)) {
				if len(rows) != 0 {
					t.Fatalf("got %+v, want no row for a device that was replaced earlier", rows)
				}
				continue
			}
			first := slices.MinFunc(model, func(a, b modelDevice) int { return cmp.Compare(a.joined, b.joined) })
			if first.joined != never && first.joined > until {
				if len(rows) != 0 {
					t.Fatalf("got %+v, want no row for a machine that joined later", rows)
				}
				continue
			}
			if len(rows) != 1 || rows[0].MachineID != fmt.Sprint("m_", count-1) || len(rows[0].ReplacedIDs) != count-1 {
				t.Fatalf("got %+v, want one row for the latest device", rows)
			}
			checkRow(t, rows[0], modelTotals(model, planeDown, since, until))
		}
	})
}

func checkRow(t *rapid.T, row wire.Availability, want totals) {
	got := totals{counted: row.CountedS, offline: row.OfflineS, unhealthy: row.UnhealthyS, longest: row.LongestOutageS, outages: row.Outages}
	if row.HistoryFrom != nil {
		got.historyFrom = row.HistoryFrom.Unix()
	}
	if got != want || (row.OnlinePercent == nil) != (want.counted == 0) {
		t.Fatalf("got %+v and the percentage %v, want %+v", got, row.OnlinePercent, want)
	}
	if want.counted == 0 {
		return
	}

	exact := 100 * float64(want.counted-want.offline) / float64(want.counted)
	if loss := exact - *row.OnlinePercent; loss < -1e-9 || loss > 0.001 {
		t.Fatalf("got %v percent, want %v rounded down", *row.OnlinePercent, exact)
	}
}

// alwaysKnown returns the history of a machine "m" that is covered at all steps.
func alwaysKnown(events ...wire.Event) wire.Events {
	start, end := wire.TimeOrNil(timeOf(0)), wire.TimeOrNil(timeOf(steps))
	coverage := wire.EventCoverage{JoinedAt: start, From: start, Until: end, AgentVersion: "3",
		VersionByRelease: map[string]string{"app": "v3", "new": "v1"}}
	return wire.Events{Events: events, CoverageByMachine: map[string]wire.EventCoverage{"m": coverage}}
}

func TestOneSecondOfflineInMarchIsNot100Percent(t *testing.T) {
	march := Period{timeOf(0).AddDate(0, 1, 0), timeOf(0).AddDate(0, 2, 0)}
	history := alwaysKnown(wire.Event{Machine: "m", Kind: wire.EventAbsent, At: wire.Time{Time: march.Since}, DurationS: new(int64(1))})
	row := Summarize([]lookup.Device{{ID: "m"}}, history, march).Machines[0]
	if *row.OnlinePercent != 99.999 || row.CountedS != (31*24-1)*3600 {
		t.Errorf("got %v percent of %d seconds", *row.OnlinePercent, row.CountedS)
	}
}

func TestVersionsAreThoseAtTheEndOfThePeriod(t *testing.T) {
	change := func(at int, kind string, c wire.VersionChange) wire.Event {
		return wire.Event{Machine: "m", Kind: kind, At: wire.Time{Time: timeOf(at)}, Detail: c.String()}
	}
	history := alwaysKnown(
		change(5, wire.EventRelease, wire.VersionChange{Name: "app", After: "v1"}),
		change(20, wire.EventRelease, wire.VersionChange{Name: "app", Before: "v1", After: "v2"}),
		change(21, wire.EventRelease, wire.VersionChange{Name: "app", Before: "v2", After: "v3"}),
		change(22, wire.EventRelease, wire.VersionChange{Name: "new", After: "v1"}),
		change(23, wire.EventRelease, wire.VersionChange{Name: "gone", Before: "v9"}),
		change(24, wire.EventAgent, wire.VersionChange{Before: "2", After: "3"}))

	row := Summarize([]lookup.Device{{ID: "m"}}, history, Period{timeOf(0), timeOf(10)}).Machines[0]
	if want := map[string]string{"app": "v1", "gone": "v9"}; *row.AgentVersion != "2" || !maps.Equal(row.VersionByRelease, want) {
		t.Errorf("got the agent %s and %v, want 2 and %v", *row.AgentVersion, row.VersionByRelease, want)
	}
}

func TestEachDeviceIsInOneRow(t *testing.T) {
	replacedBy := func(id string) *wire.Replacement { return &wire.Replacement{SuccessorID: id} }
	devices := []lookup.Device{
		{ID: "a", Name: "cycle-1", Replaced: replacedBy("b")},
		{ID: "b", Name: "cycle-2", Replaced: replacedBy("a")},
		{ID: "c", Name: "deleted-earlier", DeletedAt: timeOf(1)},
		{ID: "d", Name: "till-10"},
		{ID: "e", Name: "till-9", Replaced: replacedBy("not selected")},
	}

	var got []string
	for _, row := range Summarize(devices, wire.Events{}, Period{timeOf(2), timeOf(3)}).Machines {
		got = append(got, fmt.Sprint(row.MachineName, row.ReplacedIDs))
	}
	if want := []string{"cycle-1[b]", "till-9[]", "till-10[]"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRetiredDeviceWithoutTimeOfReplacementHasNoEndlessOutage(t *testing.T) {
	history := alwaysKnown()
	until := history.CoverageByMachine["m"].Until.Time
	silence := int64(until.Sub(timeOf(10)).Seconds())
	history.Events = []wire.Event{{Machine: "m", Kind: wire.EventAbsent, At: wire.Time{Time: timeOf(10)}, DurationS: &silence}}
	devices := []lookup.Device{{ID: "m", Replaced: &wire.Replacement{SuccessorID: "not selected"}}}

	if row := Summarize(devices, history, Period{timeOf(0), timeOf(20)}).Machines[0]; *row.OnlinePercent != 100 {
		t.Errorf("got %v percent in the period of its replacement, want 100", *row.OnlinePercent)
	}
	if rows := Summarize(devices, history, Period{timeOf(20), timeOf(30)}).Machines; len(rows) != 0 {
		t.Errorf("got %+v for a later period, want no row", rows)
	}
}
