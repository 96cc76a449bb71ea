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
	agentVersion     string
	agentFailure     string            // why the machine has returned to its previous agent, or ""
	versionByRelease map[string]string // the versions, by name
	detailByKind     map[string]string // the details of the present states, by wire.Event.Kind
}

// ReportOf returns a copy of what the machine has last reported.
func ReportOf(row *machine.Row) Report {
	r := Report{agentVersion: row.Reported.Version, versionByRelease: map[string]string{}, detailByKind: map[string]string{}}
	for _, release := range row.Reported.Releases {
		r.versionByRelease[release.Name] = release.Version
	}

	add := func(kind, detail string) {
		r.detailByKind[kind] = strings.TrimPrefix(r.detailByKind[kind]+"; "+detail, "; ")
	}
	for _, b := range row.Reported.Blockers {
		switch {
		case b.Code == wire.CodeHealthFailing:
			add(wire.EventUnhealthy, cmp.Or(strings.TrimPrefix(b.Detail, "the health check "), b.Code))
		case b.Code == wire.CodeVersionFailed:
			r.agentFailure = cmp.Or(b.Detail, b.Code)
		case b.Blocks():
			add(wire.EventBlocked, b.Code)
		}
	}

	return r
}

// Differs reports whether the change to a later report is an event.
func (r Report) Differs(later Report) bool {
	return r.agentChanged(later) || r.agentFailed(later) || !maps.Equal(r.versionByRelease, later.versionByRelease) || !maps.Equal(r.detailByKind, later.detailByKind)
}

// agentChanged is false for a machine's first check-in.
func (r Report) agentChanged(later Report) bool {
	return r.agentVersion != "" && r.agentVersion != later.agentVersion
}

func (r Report) agentFailed(later Report) bool {
	return later.agentFailure != "" && later.agentFailure != r.agentFailure
}

// RecordFailedInstall adds an order that has just ended, if it has failed to install a version of a release or of the agent.
func (l *Log) RecordFailedInstall(o *order.Order) {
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

// DropStalePeriods removes the open periods that the machine's report contradicts. An older planed has seen their end, so their length
// is unknown.
func (l *Log) DropStalePeriods(present Report) {
	l.Entries = slices.DeleteFunc(l.Entries, func(e Entry) bool {
		return e.Open && e.Kind != wire.EventAbsent && present.detailByKind[e.Kind] == ""
	})
}

// OpenMissingPeriods begins the periods of a report whose start an older planed has seen. "known" is a time at which they held.
func (l *Log) OpenMissingPeriods(present Report, known time.Time) {
	for _, kind := range []string{wire.EventUnhealthy, wire.EventBlocked} {
		if detail := present.detailByKind[kind]; detail != "" && l.openPeriod(kind) == nil {
			l.add(Entry{Kind: kind, Open: true, At: known.Unix(), Detail: detail + " (its start is not recorded)"})
		}
	}
}

// RecordReport adds the differences between two reports.
func (l *Log) RecordReport(before, after Report, now time.Time) {
	at := now.Unix()
	l.DropStalePeriods(before)
	if before.agentChanged(after) {
		l.add(Entry{Kind: wire.EventAgent, At: at, Detail: after.agentVersion + ", was " + before.agentVersion})
	}
	if before.agentFailed(after) {
		l.recordFailedAgent("agent: "+after.agentFailure, at)
	}

	names := maps.Clone(before.versionByRelease)
	maps.Copy(names, after.versionByRelease)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if before.versionByRelease[name] != after.versionByRelease[name] {
			l.add(Entry{Kind: wire.EventRelease, At: at, Detail: describeVersion(name, before.versionByRelease[name], after.versionByRelease[name])})
		}
	}

	for _, kind := range []string{wire.EventUnhealthy, wire.EventBlocked} {
		detail := after.detailByKind[kind]
		if detail == before.detailByKind[kind] {
			continue
		}
		l.endPeriod(kind, at)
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
		if e.Detail == printable.EscapeAndTruncate(detail, maxDetail) {
			return
		}
	}
	l.add(Entry{Kind: wire.EventUpdateFailed, At: at, Detail: detail})
}
