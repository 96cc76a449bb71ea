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

// MachineSnapshot is the part of a machine's report whose changes are events.
type MachineSnapshot struct {
	hasJoined           bool
	agentVersion        string
	agentRollbackReason string            // why the machine has returned to its previous agent, or ""
	versionByRelease    map[string]string // the versions, by name
	problemDetailByKind map[string]string // the details of the present states, by wire.Event.Kind
	pluginByName        map[string]wire.MachinePlugin
}

// SnapshotOf returns a copy of what the machine has last reported.
func SnapshotOf(row *machine.Row) MachineSnapshot {
	r := MachineSnapshot{agentVersion: row.Reported.Version, versionByRelease: map[string]string{}, problemDetailByKind: map[string]string{}}
	r.hasJoined = row.Reported.SaidLifecycle != ""
	for _, release := range row.Reported.Releases {
		r.versionByRelease[release.Name] = release.Version
	}

	r.pluginByName = map[string]wire.MachinePlugin{}
	for _, p := range row.Reported.VendorPlugins {
		r.pluginByName[p.Name] = p
	}

	add := func(kind, detail string) {
		r.problemDetailByKind[kind] = strings.TrimPrefix(r.problemDetailByKind[kind]+"; "+detail, "; ")
	}
	for _, b := range row.Reported.Blockers {
		switch {
		case b.Code == wire.CodeHealthFailing:
			add(wire.EventUnhealthy, cmp.Or(strings.TrimPrefix(b.Detail, "the health check "), b.Code))
		case b.Code == wire.CodeVersionFailed:
			r.agentRollbackReason = cmp.Or(b.Detail, b.Code)
		case b.Blocks():
			add(wire.EventBlocked, b.Code)
		}
	}

	return r
}

// Differs reports whether the change to a later report is an event.
func (s MachineSnapshot) Differs(later MachineSnapshot) bool {
	return s.hasJoined != later.hasJoined || s.agentVersionChanged(later) || s.hasNewAgentRollback(later) || s.pluginsChanged(later) ||
		!maps.Equal(s.versionByRelease, later.versionByRelease) || !maps.Equal(s.problemDetailByKind, later.problemDetailByKind)
}

// agentVersionChanged is false for a machine's first check-in.
func (s MachineSnapshot) agentVersionChanged(later MachineSnapshot) bool {
	return s.agentVersion != "" && s.agentVersion != later.agentVersion
}

// pluginsChanged is false for a machine's first check-in.
func (s MachineSnapshot) pluginsChanged(later MachineSnapshot) bool {
	return s.agentVersion != "" && !maps.Equal(s.pluginByName, later.pluginByName)
}

func (s MachineSnapshot) hasNewAgentRollback(later MachineSnapshot) bool {
	return later.agentRollbackReason != "" && later.agentRollbackReason != s.agentRollbackReason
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
	l.add(Entry{Kind: wire.EventUpdateFailed, AtUnix: o.EndedAt.Unix(), Detail: what + ": " + cause})
}

// DropContradictedPeriods removes the open periods that the machine's report contradicts. An older planed has seen their
// end, so their length is unknown.
func (l *Log) DropContradictedPeriods(present MachineSnapshot) {
	l.Entries = slices.DeleteFunc(l.Entries, func(e Entry) bool {
		return e.PeriodOpen && e.Kind != wire.EventAbsent && present.problemDetailByKind[e.Kind] == ""
	})
}

// OpenMissingPeriods begins the periods of a report whose start an older planed has seen. "known" is a time at which they held.
func (l *Log) OpenMissingPeriods(present MachineSnapshot, known time.Time) {
	for _, kind := range []string{wire.EventUnhealthy, wire.EventBlocked} {
		if detail := present.problemDetailByKind[kind]; detail != "" && l.findOpenPeriod(kind) == nil {
			l.add(Entry{Kind: kind, PeriodOpen: true, AtUnix: known.Unix(), Detail: detail + " (its start is not recorded)"})
		}
	}
}

// RecordSnapshotChanges adds the differences between two reports.
func (l *Log) RecordSnapshotChanges(before, after MachineSnapshot, now time.Time) {
	at := now.Unix()
	l.DropContradictedPeriods(before)
	if after.hasJoined && !before.hasJoined {
		l.add(Entry{Kind: wire.EventJoined, AtUnix: at})
	}
	if before.agentVersionChanged(after) {
		change := wire.VersionChange{Before: before.agentVersion, After: after.agentVersion}
		l.add(Entry{Kind: wire.EventAgent, AtUnix: at, Detail: change.String()})
	}
	if before.pluginsChanged(after) {
		l.recordPluginChanges(before.pluginByName, after.pluginByName, at)
	}
	if before.hasNewAgentRollback(after) {
		l.recordFailedAgentUpdate("agent: "+after.agentRollbackReason, at)
	}

	names := maps.Clone(before.versionByRelease)
	maps.Copy(names, after.versionByRelease)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		change := wire.VersionChange{Name: name, Before: before.versionByRelease[name], After: after.versionByRelease[name]}
		if change.Before != change.After {
			l.add(Entry{Kind: wire.EventRelease, AtUnix: at, Detail: change.String()})
		}
	}

	for _, kind := range []string{wire.EventUnhealthy, wire.EventBlocked} {
		detail := after.problemDetailByKind[kind]
		if detail == before.problemDetailByKind[kind] {
			continue
		}
		l.endPeriod(kind, at)
		if detail != "" {
			l.add(Entry{Kind: kind, PeriodOpen: true, AtUnix: at, Detail: detail})
		}
	}
}

func (l *Log) recordPluginChanges(before, after map[string]wire.MachinePlugin, at int64) {
	versionOf := func(p wire.MachinePlugin) string {
		if p.Name == "" {
			return ""
		}
		return cmp.Or(p.Version, "unknown")
	}

	names := maps.Clone(before)
	maps.Copy(names, after)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if before[name].SHA256 == after[name].SHA256 {
			continue
		}

		was, now := versionOf(before[name]), versionOf(after[name])
		if was == now {
			was = "another build"
		}
		change := wire.VersionChange{Name: name, Before: was, After: now}
		l.add(Entry{Kind: wire.EventPlugin, AtUnix: at, Detail: change.String()})
	}
}

// recordFailedAgentUpdate skips a warning that an agent only repeats after its restart.
func (l *Log) recordFailedAgentUpdate(detail string, at int64) {
	for _, e := range slices.Backward(l.Entries) {
		if e.Kind == wire.EventAgent {
			break
		}
		if e.Detail == printable.EscapeAndTruncate(detail, maxDetail) {
			return
		}
	}
	l.add(Entry{Kind: wire.EventUpdateFailed, AtUnix: at, Detail: detail})
}
