package machine

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/availability"
)

type eventsOptions struct {
	since, until string
	outputFormat string
	summary      bool
}

func eventsCommand() *command.Command {
	var opts eventsOptions
	return &command.Command{
		Name:      "events",
		ArgsUsage: "[MACHINE…]",
		Summary:   "list past outages, health changes and version changes",
		Help: `The events absent, unhealthy, blocked and plane_down are periods with a duration. An absence
lasts from the machine's last check-in until it returns. A period that began before --since is
listed in full. The events release, agent and plugin are version changes, and update_failed is a
failed update. The event joined is a machine's first check-in.

A date means the start of that day in local time, so January is --since 2026-01-01 --until
2026-02-01. The list includes devices that the selected machines replaced. A label selects such a
device by the labels that it had itself.

Without MACHINE or a selector, fleet lists events for all machines. The plane keeps 300 events
per machine. CSV output uses UTC for times and seconds for durations.

A deleted machine's events stay for 400 days, under its last name and labels, and end with the
event deleted. If another machine now has that name, use the ID, a label or a pattern.

--summary prints one row per machine, which includes the devices that it replaced. It counts the
time from a machine's first check-in until its deletion, except while the plane was down. Every
absence is an outage, even after fleet stop or with the label fleet.silence. If the history begins
too late, HISTORY FROM says when counting began. The versions are those at the end of the period.`,
		Flags: command.JSONFlags(true).With(fanout.FilterFlags()...).With(fanout.IgnoreMissingFlag()...).With(
			command.String(&opts.since, "since", "", "only events since `TIME`: 7d, or 2026-01-01 (default: 30 days before the end)"),
			command.String(&opts.until, "until", "", "only events that began before `TIME`"),
			command.Bool(&opts.summary, "summary", "print each machine's availability instead of its events"),
			command.NoHeaderFlag(),
			command.Choice(&opts.outputFormat, "output", "table", "`FORMAT`: table or csv", "table", "csv").Alias("o"),
		),
		MaxArgs: -1,
		Run:     factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runEvents(ctx, c, opts) }),
	}
}

func runEvents(ctx context.Context, c *factory.Call, opts eventsOptions) error {
	filter, words, err := parseListFilter(c.Call, nil)
	switch {
	case err != nil:
		return err
	case opts.outputFormat == "csv" && c.WantsJSON():
		return fault.Usagef("cannot use -o with --json")
	}
	now := time.Now()
	since, until, err := opts.period(now)
	if err != nil {
		return err
	}
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	devices, err := newDeviceSelection(filter, words).find(ctx, c.Call, client)
	if err != nil {
		return err
	}

	var ids []string
	for _, d := range devices {
		if opts.summary || !d.WasDeletedBefore(since) { // in a summary, its join can end an earlier device's service
			ids = append(ids, d.ID)
		}
	}

	doc, err := client.Events(ctx, ids, since)
	if err != nil {
		return err
	}
	if opts.summary {
		return printAvailability(c.Call, opts.outputFormat, devices, doc, availability.Period{Since: since, Until: reportEnd(until, now)})
	}

	if !c.JSON { // the document has the same information
		warnOfMissingEvents(c.Call, doc, since)
	}
	if !until.IsZero() {
		doc.Events = slices.DeleteFunc(doc.Events, func(e wire.Event) bool { return !e.At.Before(until) })
	}

	if c.WantsJSON() {
		return printEventsAsJSON(c.Call, doc)
	}
	if opts.outputFormat == "csv" {
		return writeCSV(c.Call, eventCSVRows(doc.Events))
	}

	if len(doc.Events) == 0 {
		c.Notef("no events for %s", phrase.CountWithNoun(len(ids), "machine", "machines"))
		return nil
	}

	return eventGrid(doc.Events).Write(termtable.ScreenOf(c.Call))
}

func printEventsAsJSON(c *command.Call, doc wire.Events) error {
	doc.CoverageByMachine = nil
	for i := range doc.Events {
		e := &doc.Events[i]
		e.MachineID = &e.Machine
		e.MachineName = &e.Name
		if c.JSONLines {
			e.Schema = wire.SchemaEvent
		}
	}
	return command.PrintJSONList(c, doc, doc.Events)
}

// reportEnd returns the time of --until, unless that is missing or in the future.
func reportEnd(until, now time.Time) time.Time {
	if until.IsZero() || until.After(now) {
		return now
	}
	return until
}

// period returns the times of --since and --until. The second one is zero without that flag.
func (opts eventsOptions) period(now time.Time) (since, until time.Time, err error) {
	if until, err = planeops.ParseTime("--until", opts.until, now); err != nil {
		return since, until, err
	}

	end := reportEnd(until, now)
	since, err = planeops.ParseSince(opts.since, now)
	since = cmp.Or(since, end.Add(-30*24*time.Hour))
	if err == nil && !since.Before(end) {
		err = fault.Usagef("--since must be in the past, and before --until")
	}

	return since, until, err
}

// warnOfMissingEvents keeps a person from taking a gap in the record for a time without outages.
func warnOfMissingEvents(c *command.Call, doc wire.Events, since time.Time) {
	if began := doc.RecordedSince; began != nil && began.After(since) {
		c.Notef("the plane has recorded events only since %s", began.DisplayLocal())
	}
	unnoted := maps.Clone(doc.DroppedUntil)
	for _, e := range doc.Events {
		if until, dropped := unnoted[e.Machine]; dropped {
			c.Notef("%s has too many events, so some before %s are missing", phrase.MachineNameOrID(e.Name, e.Machine), until.DisplayLocal())
			delete(unnoted, e.Machine)
		}
	}
}

func eventGrid(events []wire.Event) *termtable.Grid {
	grid := &termtable.Grid{Header: []string{"TIME", "MACHINE", "EVENT", "DURATION", "DETAIL"}, TruncatableColumns: []int{4}}
	for _, e := range events {
		duration := cmp.Or(e.Duration(), "-")
		if e.Ongoing() {
			duration += " so far"
		}
		grid.Add(termtable.PlainCells(e.At.DisplayLocal(), cmp.Or(e.Name, e.Machine, "-"), e.Kind, duration, cmp.Or(e.Detail, "-"))...)
	}
	return grid
}

func eventCSVRows(events []wire.Event) [][]string {
	rows := [][]string{{"at", "name", "machine", "kind", "ended_at", "duration_s", "detail"}}
	for _, e := range events {
		var ended, seconds string
		if e.EndedAt != nil {
			ended = e.EndedAt.String()
		}
		if e.DurationS != nil {
			seconds = strconv.FormatInt(*e.DurationS, 10)
		}
		rows = append(rows, []string{e.At.String(), e.Name, e.Machine, e.Kind, ended, seconds, e.Detail})
	}

	return rows
}
