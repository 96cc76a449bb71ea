package web

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/planed/machine"
)

const (
	barDays = 30
	oneDay  = 24 * time.Hour
)

// machinePage is the data for a machine's page.
type machinePage struct {
	shownMachine
	Steps  *finishingSteps // nil unless the machine is unfinished
	Days   []historyBarDay // the earliest first
	Events []wire.Event    // the latest first
	More   bool            // the page leaves out some events
}

// historyBarDay is one day, in UTC, of the bar on a machine's page.
type historyBarDay struct{ Class, Title string }

func (p *Pages) buildMachinePage(ctx context.Context, row *machine.Row) (*machinePage, error) {
	now := p.Now()
	first := now.UTC().Truncate(oneDay).AddDate(0, 0, 1-barDays)
	doc, err := p.Store.Events(ctx, []string{row.ID}, first, now)
	if err != nil {
		return nil, err
	}

	out := &machinePage{shownMachine: p.showMachine(row), More: len(doc.Events) > pageRows}
	if row.IsUnfinished {
		out.Steps, _ = p.finishingStepsFor(ctx, row)
	}

	events := slices.DeleteFunc(doc.Events, func(e wire.Event) bool { return e.Machine == "" && e.At.Before(row.AdmittedAt) })
	isRecorded := func(end time.Time) bool {
		joined := doc.CoverageByMachine[row.ID].JoinedAt
		if doc.RecordedSince == nil || joined == nil {
			return false
		}
		return end.After(doc.RecordedSince.Time) && end.After(joined.Time) && end.Add(-oneDay).After(doc.DroppedUntil[row.ID].Time)
	}

	for i := range barDays {
		start := first.AddDate(0, 0, i)
		out.Days = append(out.Days, newHistoryBarDay(start, events, isRecorded(start.Add(oneDay))))
	}

	slices.Reverse(events)
	out.Events = events[:min(len(events), pageRows)]
	return out, nil
}

// newHistoryBarDay gives a day the class of its worst period.
func newHistoryBarDay(start time.Time, events []wire.Event, isRecorded bool) historyBarDay {
	seconds := map[string]int64{}
	for _, e := range events {
		if e.DurationS != nil {
			from := max(e.At.Unix(), start.Unix())
			until := min(e.At.Unix()+*e.DurationS, start.Add(oneDay).Unix())
			seconds[e.Kind] += max(0, until-from)
		}
	}

	var worst string
	var parts []string
	for _, kind := range []string{wire.EventAbsent, wire.EventUnhealthy, wire.EventBlocked, wire.EventPlaneDown} {
		if seconds[kind] > 0 {
			worst = cmp.Or(worst, kind)
			parts = append(parts, kind+" "+printable.Age(time.Duration(seconds[kind])*time.Second))
		}
	}

	date := start.Format(time.DateOnly) + ": "
	switch {
	case worst != "":
		return historyBarDay{worst, date + strings.Join(parts, ", ")}
	case isRecorded:
		return historyBarDay{"well", date + "no outage"}
	}

	return historyBarDay{"unrecorded", date + "no record"}
}
