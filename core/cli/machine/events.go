package machine

import (
	"cmp"
	"context"
	"maps"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/factory"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/screen"
	"fleet.example/fleet/core/workstation/view"
)

type eventsOptions struct {
	since  time.Duration
	output string
}

func eventsCommand() *command.Command {
	var opts eventsOptions
	return &command.Command{
		Name:    "events",
		Args:    "[MACHINE…]",
		Summary: "list past outages, and changes of health and versions",
		Help: `The events absent, unhealthy, blocked and plane_down are periods with a duration. An absence lasts
from the machine's last check until its return. A period that began before --since is listed whole.
The events release and agent are changes of a version.

Without MACHINE or a selector, fleet lists all machines. The plane keeps 300 events for each machine,
until the machine is deleted. CSV has times in UTC, and durations in seconds.`,
		Flags: command.JSONFlags(false).With(fanout.SelectFlags()...).With(
			command.Duration(&opts.since, "since", 30*24*time.Hour, "only events within the last `D`"),
			command.Choice(&opts.output, "output", "table", "`FORMAT`: table or csv", "table", "csv").Alias("o"),
		),
		Max: -1,
		Run: func(ctx context.Context, c *command.Call) error { return runEvents(ctx, c, opts) },
	}
}

func runEvents(ctx context.Context, c *command.Call, opts eventsOptions) error {
	filter, words, err := listFilter(c, nil)
	switch {
	case err != nil:
		return err
	case opts.since <= 0:
		return fault.Usagef("--since must be longer than 0, such as 30d")
	case opts.output == "csv" && c.WantsJSON():
		return fault.Usagef("-o prints text, so it does not work with --json")
	}
	_, client, err := factory.Of(c).Connect()
	if err != nil {
		return err
	}

	var ids []string
	err = eachListed(ctx, sourceOf(client, filter, words), func(m *wire.Machine) error {
		ids = append(ids, strings.Clone(m.ID)) // the ID must not keep the whole page in memory
		return nil
	})
	if err != nil {
		return err
	}
	fanout.NoteSelector(ctx, c, client, filter, len(ids))
	since := time.Now().Add(-opts.since)
	doc, err := client.Events(ctx, ids, since)
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.Print(doc)
	}
	noteMissingEvents(c, doc, since)
	if opts.output == "csv" {
		return screen.WriteCSV(c.Stdout.Raw(), eventRows(doc.Events))
	}
	if len(doc.Events) == 0 {
		c.Notef("no events for %s", view.Count(len(ids), "machine", "machines"))
		return nil
	}
	return eventGrid(doc.Events).Write(screen.Of(c))
}

// noteMissingEvents keeps a person from taking a gap in the record for a time without outages.
func noteMissingEvents(c *command.Call, doc wire.Events, since time.Time) {
	if began := doc.RecordedSince; began != nil && began.After(since) {
		c.Notef("the plane has recorded events only since %s", began.Shown())
	}
	unnoted := maps.Clone(doc.Dropped)
	for _, e := range doc.Events {
		if until, dropped := unnoted[e.Machine]; dropped {
			c.Notef("%s has too many events, so some before %s are missing", view.MachineName(e.Name, e.Machine), until.Shown())
			delete(unnoted, e.Machine)
		}
	}
}

func eventGrid(events []wire.Event) *screen.Grid {
	grid := &screen.Grid{Head: []string{"TIME", "MACHINE", "EVENT", "DURATION", "DETAIL"}, Flex: []int{4}}
	for _, e := range events {
		duration := cmp.Or(e.Duration(), "-")
		if e.Ongoing() {
			duration += " so far"
		}
		grid.Add(screen.Words(e.At.Shown(), cmp.Or(e.Name, e.Machine, "-"), e.Kind, duration, cmp.Or(e.Detail, "-"))...)
	}
	return grid
}

func eventRows(events []wire.Event) [][]string {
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
