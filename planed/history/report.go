package history

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
)

// Report is the part of a machine's report whose changes are events.
type Report struct {
	agent       string
	failedAgent string            // why the machine has returned to its previous agent, or ""
	releases    map[string]string // the versions, by name
	periods     map[string]string // the details of the present states, by wire.Event.Kind
}

// ReportOf returns a copy of what the machine has last reported.
func ReportOf(row *machine.Row) Report {
	r := Report{agent: row.Reported.Version, releases: map[string]string{}, periods: map[string]string{}}
	for _, release := range row.Reported.Releases {
		r.releases[release.Name] = release.Version
	}

	add := func(kind, detail string) { r.periods[kind] = strings.TrimPrefix(r.periods[kind]+"; "+detail, "; ") }
	for _, b := range row.Reported.Blockers {
		switch {
		case b.Code == wire.CodeHealthFailing:
			add(wire.EventUnhealthy, cmp.Or(strings.TrimPrefix(b.Detail, "the health check "), b.Code))
		case b.Code == wire.CodeVersionFailed:
			r.failedAgent = cmp.Or(b.Detail, b.Code)
		case b.Blocks():
			add(wire.EventBlocked, b.Code)
		}
	}

	return r
}

// Differs reports whether the change to a later report is an event.
func (r Report) Differs(later Report) bool {
	return r.agentChanges(later) || r.agentFails(later) || !maps.Equal(r.releases, later.releases) || !maps.Equal(r.periods, later.periods)
}

// agentChanges is false for a machine's first check-in.
func (r Report) agentChanges(later Report) bool { return r.agent != "" && r.agent != later.agent }

func (r Report) agentFails(later Report) bool {
	return later.failedAgent != "" && later.failedAgent != r.failedAgent
}

// RecordOrder adds an order that has just ended, if it has failed to install a version of a release or of the agent.
func (l *Log) RecordOrder(o *order.Order) {
	what := "agent"
	switch mark := o.Extra.Release; {
	case !o.Failed(o.EndedAt):
		return
	case mark != nil && !mark.IsRemoval():
		what = mark.String()
	case o.Extra.Kind != wire.KindUpdate:
		return
	}

	cause := cmp.Or(o.Code, o.State)
	if o.Code == "" && o.Exit != nil {
		cause = fmt.Sprint("exit code ", *o.Exit)
	}
	l.add(Entry{Kind: wire.EventUpdateFailed, At: o.EndedAt.Unix(), Detail: what + ": " + cause})
}

// DropStale removes the open periods that the machine's report contradicts. An older planed has seen their end, so their length
// is unknown.
func (l *Log) DropStale(present Report) {
	l.Entries = slices.DeleteFunc(l.Entries, func(e Entry) bool {
		return e.Open && e.Kind != wire.EventAbsent && present.periods[e.Kind] == ""
	})
}

// OpenMissing begins the periods of a report whose start an older planed has seen. "known" is a time at which they held.
func (l *Log) OpenMissing(present Report, known time.Time) {
	for _, kind := range []string{wire.EventUnhealthy, wire.EventBlocked} {
		if detail := present.periods[kind]; detail != "" && l.open(kind) == nil {
			l.add(Entry{Kind: kind, Open: true, At: known.Unix(), Detail: detail + " (its start is not recorded)"})
		}
	}
}

// RecordReport adds the differences between two reports.
func (l *Log) RecordReport(before, after Report, now time.Time) {
	at := now.Unix()
	l.DropStale(before)
	if before.agentChanges(after) {
		l.add(Entry{Kind: wire.EventAgent, At: at, Detail: after.agent + ", was " + before.agent})
	}
	if before.agentFails(after) {
		l.recordFailedAgent("agent: "+after.failedAgent, at)
	}

	names := maps.Clone(before.releases)
	maps.Copy(names, after.releases)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if before.releases[name] != after.releases[name] {
			l.add(Entry{Kind: wire.EventRelease, At: at, Detail: describeVersion(name, before.releases[name], after.releases[name])})
		}
	}

	for _, kind := range []string{wire.EventUnhealthy, wire.EventBlocked} {
		detail := after.periods[kind]
		if detail == before.periods[kind] {
			continue
		}
		l.end(kind, at)
		if detail != "" {
			l.add(Entry{Kind: kind, Open: true, At: at, Detail: detail})
		}
	}
}

func describeVersion(name, before, after string) string {
	switch {
	case before == "":
		return name + "=" + after
	case after == "":
		return name + " removed, was " + before
	}
	return name + "=" + after + ", was " + before
}

// recordFailedAgent skips a warning that an agent only repeats after its restart.
func (l *Log) recordFailedAgent(detail string, at int64) {
	for _, e := range slices.Backward(l.Entries) {
		if e.Kind == wire.EventAgent {
			break
		}
		if e.Detail == printable.Truncate(detail, maxDetail) {
			return
		}
	}
	l.add(Entry{Kind: wire.EventUpdateFailed, At: at, Detail: detail})
}
