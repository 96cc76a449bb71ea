// Package availability summarizes the plane's events as one row for each machine.
//
// The invariant: a second counts at most once for a row, and only if the history proves the machine's state in it. That requires
// all of the following:
//
//   - The second is in the period.
//   - The plane was running.
//   - One of the row's devices was in service. A device enters service when it has joined and the device before it was replaced.
//     It leaves service when a later device enters it. The row's last device also leaves it when it is replaced.
//   - The second is within that device's wire.EventCoverage, which ends with its deletion at the latest.
//   - No event is missing for a later second of the row, so that one time says from when the row is complete.
//
// A counted second is offline if an absence of that device contains it, whatever the cause. Otherwise it is online, and also
// unhealthy if a health check was failing.
//
// All arithmetic is in Unix seconds, so time zones do not matter. The functions are pure. The package must not know clocks, or
// how machines are selected.
package availability

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/lookup"
)

// Period is the time that a report is about. It includes Since, but not Until.
type Period struct{ Since, Until time.Time }

// Summarize returns a row for each machine, unless it was deleted or replaced before the period, or joined after it. The history
// must have the devices' events from the start of the period until the present, sorted by time, and their coverage.
func Summarize(devices []lookup.Device, history wire.Events, period Period) wire.Availabilities {
	eventsByMachine := map[string][]wire.Event{}
	for _, e := range history.Events {
		eventsByMachine[e.Machine] = append(eventsByMachine[e.Machine], e)
	}
	planeDown := periodsOf(eventsByMachine[""], wire.EventPlaneDown)
	whole := span{period.Since.Unix(), period.Until.Unix()}

	report := wire.Availabilities{Schema: wire.SchemaAvailabilities, Since: *timeAt(whole.from), Until: *timeAt(whole.until),
		Machines: []wire.Availability{}}
	existedInPeriod := func(d lookup.Device) bool { return !d.WasDeletedBefore(period.Since) }
	for _, succession := range lookup.Successions(devices) {
		if !slices.ContainsFunc(succession, existedInPeriod) {
			continue
		}

		var row []device
		for _, d := range succession {
			row = append(row, device{Device: d, coverage: history.CoverageByMachine[d.ID], events: eventsByMachine[d.ID]})
		}
		if at, isKnown := row[len(row)-1].replacedAt(); isKnown && at < whole.from {
			continue // its successor is not selected
		}
		if joinedAfter(row, whole.until) {
			continue
		}
		report.Machines = append(report.Machines, summarizeRow(row, planeDown, whole))
	}

	slices.SortFunc(report.Machines, func(a, b wire.Availability) int {
		return cmp.Or(nameset.CompareNatural(a.MachineName, b.MachineName), cmp.Compare(a.MachineID, b.MachineID))
	})
	return report
}

// device is a device with its history.
type device struct {
	lookup.Device
	coverage wire.EventCoverage
	events   []wire.Event
}

// joinedAfter reports whether the first of the devices to join did so after a second. It is false if none has joined.
func joinedAfter(devices []device, second int64) bool {
	joinedInTime := func(d device) bool { return d.hasJoined() && d.coverage.JoinedAt.Unix() <= second }
	return slices.ContainsFunc(devices, device.hasJoined) && !slices.ContainsFunc(devices, joinedInTime)
}

func summarizeRow(devices []device, planeDown []span, period span) wire.Availability {
	latest := devices[len(devices)-1]
	row := wire.Availability{MachineID: latest.ID, MachineName: latest.Name, DeletedAt: wire.TimeOrNil(latest.DeletedAt),
		VersionByRelease: map[string]string{}, ReplacedIDs: []string{}}
	for _, d := range devices[:len(devices)-1] {
		row.ReplacedIDs = append(row.ReplacedIDs, d.ID)
	}

	service := timesInService(devices, period)
	countFrom := period.from
	for i, d := range devices {
		if !service[i].isEmpty() && d.completeFrom() > service[i].from {
			countFrom = min(d.completeFrom(), service[i].until)
			row.HistoryFrom = timeAt(countFrom)
		}
	}

	for i, d := range devices {
		d.addTimes(&row, span{max(service[i].from, countFrom), service[i].until}, planeDown)
	}
	if row.CountedS > 0 { // rounding down keeps a short outage from showing as 100
		row.OnlinePercent = new(float64((row.CountedS-row.OfflineS)*100_000/row.CountedS) / 1000)
	}

	for i, d := range slices.Backward(devices) {
		if d.hasJoined() && service[i].from <= period.until {
			d.setVersions(&row, period.until)
			break
		}
	}
	return row
}

// timesInService returns, for each device, the part of the period in which it was in service, up to the end of its coverage. The
// spans do not overlap, and can be empty.
func timesInService(devices []device, period span) []span {
	service := make([]span, len(devices))
	end := period.until
	if at, isKnown := devices[len(devices)-1].replacedAt(); isKnown { // its successor is not selected
		end = min(end, at)
	}

	for i, d := range slices.Backward(devices) {
		if !d.hasJoined() {
			continue
		}

		start := d.coverage.JoinedAt.Unix()
		if i > 0 { // a spare can have joined long before it took over
			if at, isKnown := devices[i-1].replacedAt(); isKnown {
				start = max(start, at)
			}
		}
		service[i] = span{max(start, period.from), min(end, d.coverage.Until.Unix())}
		end = min(end, start)
	}
	return service
}

// replacedAt returns the second in which the device was replaced. If the plane did not record it, the start of the device's
// final absence stands in.
func (d device) replacedAt() (second int64, isKnown bool) {
	if at := d.ReplacedAt(); !at.IsZero() {
		return at.Unix(), true
	}

	absences := periodsOf(d.events, wire.EventAbsent)
	if d.Replaced == nil || !d.hasJoined() || len(absences) == 0 {
		return 0, false
	}

	last := absences[len(absences)-1]
	return last.from, last.until >= d.coverage.Until.Unix()
}

func (d device) hasJoined() bool { return d.coverage.JoinedAt != nil && d.coverage.Until != nil }

// completeFrom returns the second from which none of the device's events is missing.
func (d device) completeFrom() int64 {
	if d.coverage.From == nil {
		return math.MaxInt64
	}
	return d.coverage.From.Unix()
}

// addTimes adds a window of the device's history to the row.
func (d device) addTimes(row *wire.Availability, window span, planeDown []span) {
	absences := periodsOf(d.events, wire.EventAbsent)
	uncounted := unionOf(planeDown)
	notOnline := unionOf(slices.Concat(planeDown, absences))
	notHealthy := unionOf(slices.Concat(notOnline, periodsOf(d.events, wire.EventUnhealthy)))

	counted := uncounted.secondsOutside(window)
	online := notOnline.secondsOutside(window)
	row.CountedS += counted
	row.OfflineS += counted - online
	row.UnhealthyS += online - notHealthy.secondsOutside(window)

	for _, absence := range absences {
		inWindow := span{max(absence.from, window.from), min(absence.until, window.until)}
		if seconds := uncounted.secondsOutside(inWindow); seconds > 0 {
			row.Outages++
			row.LongestOutageS = max(row.LongestOutageS, seconds)
		}
	}
}

// setVersions sets the versions that the device had at a second, by undoing the later changes. It sets none if such a
// change may be missing.
func (d device) setVersions(row *wire.Availability, second int64) {
	if d.completeFrom() > second {
		return
	}

	agent := d.coverage.AgentVersion
	maps.Copy(row.VersionByRelease, d.coverage.VersionByRelease)
	for _, e := range slices.Backward(d.events) {
		change, isChange := e.VersionChange()
		switch {
		case !isChange || e.At.Unix() <= second:
		case change.Name == "":
			agent = change.Before
		case change.Before == "":
			delete(row.VersionByRelease, change.Name)
		default:
			row.VersionByRelease[change.Name] = change.Before
		}
	}

	if agent != "" {
		row.AgentVersion = &agent
	}
}

func periodsOf(events []wire.Event, kind string) (periods []span) {
	for _, e := range events {
		if e.Kind == kind {
			periods = append(periods, span{e.At.Unix(), e.End().Unix()})
		}
	}
	return periods
}

func timeAt(second int64) *wire.Time { return &wire.Time{Time: time.Unix(second, 0)} }
