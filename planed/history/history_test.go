package history

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

var start = time.Unix(1000, 0)

func reportWith(version string, blockers ...wire.Blocker) Report {
	releases := []wire.MachineRelease{{ReleaseMark: wire.ReleaseMark{Name: "app", Version: version}}}
	return ReportOf(&machine.Row{Told: machine.Told{Releases: releases, Blockers: blockers}})
}

func TestBadLinkDisplacesOnlyAbsences(t *testing.T) {
	var l Log
	l.RecordReport(reportWith("1"), reportWith("2"), start)
	for i := range 2 * Limit {
		l.RecordPresence(Presence{Absent: i%2 == 0, LastCheck: start.Add(time.Duration(i) * time.Hour)})
	}
	if len(l.Entries) != Limit || l.Entries[0].Detail != "app=2, was 1" || l.Dropped != start.Add(time.Hour).Unix() {
		t.Errorf("%d entries, the first is %v, dropped until %d", len(l.Entries), l.Entries[0], l.Dropped)
	}
}

func TestPeriodWhoseEndWasMissedIsDropped(t *testing.T) {
	var l Log
	failing := reportWith("1", wire.Blocker{Code: wire.CodeHealthFailing})
	l.RecordReport(reportWith("1"), failing, start)
	l.RecordReport(reportWith("1"), failing, start.Add(time.Hour))
	if got := l.Events(wire.MachinePlace{}, start, start.Add(3*time.Hour)); len(got) != 1 || got[0].Duration() != "2h00m" {
		t.Errorf("got %+v", got)
	}
}
