package history

import (
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
)

var start = time.Unix(1000, 0)

func reportWith(version string, blockers ...wire.Blocker) MachineSnapshot {
	releases := []wire.MachineRelease{{Name: "app", Version: version}}
	return SnapshotOf(&machine.Row{Reported: machine.Reported{Releases: releases, Blockers: blockers}})
}

func TestBadLinkDisplacesOnlyAbsences(t *testing.T) {
	var l Log
	l.RecordSnapshotChanges(reportWith("1"), reportWith("2"), start)
	for i := range 2 * MaxEntries {
		l.RecordPresence(PresenceObservation{Absent: i%2 == 0, LastCheckIn: start.Add(time.Duration(i) * time.Hour)})
	}
	if len(l.Entries) != MaxEntries || l.Entries[0].Detail != "app=2, was 1" || l.DroppedThrough != start.Add(time.Hour).Unix() {
		t.Errorf("%d entries, the first is %v, dropped until %d", len(l.Entries), l.Entries[0], l.DroppedThrough)
	}
}

func TestPeriodWhoseEndWasMissedIsDropped(t *testing.T) {
	var l Log
	failing := reportWith("1", wire.Blocker{Code: wire.CodeHealthFailing})
	l.RecordSnapshotChanges(reportWith("1"), failing, start)
	l.RecordSnapshotChanges(reportWith("1"), failing, start.Add(time.Hour))
	if got := l.Events(wire.MachineSortKey{}, start, start.Add(3*time.Hour)); len(got) != 1 || got[0].Duration() != "2h00m" {
		t.Errorf("got %+v", got)
	}
}

func TestPluginChangesAreEvents(t *testing.T) {
	with := func(plugins ...wire.MachinePlugin) MachineSnapshot {
		return SnapshotOf(&machine.Row{Reported: machine.Reported{Version: "1.4.0", VendorPlugins: plugins}})
	}
	acme := func(version, hash string) wire.MachinePlugin {
		return wire.MachinePlugin{Name: "probe-acme", Version: version, SHA256: hash}
	}

	for _, test := range []struct {
		name          string
		before, after MachineSnapshot
		want          string
	}{
		{"first check-in", SnapshotOf(&machine.Row{}), with(acme("1.0", "a")), ""},
		{"unchanged", with(acme("1.0", "a")), with(acme("1.0", "a")), ""},
		{"added", with(), with(acme("1.0", "a")), "probe-acme=1.0"},
		{"added without a version", with(), with(acme("", "a")), "probe-acme=unknown"},
		{"upgraded", with(acme("1.0", "a")), with(acme("2.0", "b")), "probe-acme=2.0, was 1.0"},
		{"rebuilt", with(acme("1.0", "a")), with(acme("1.0", "b")), "probe-acme=1.0, was another build"},
		{"removed", with(acme("1.0", "a")), with(), "probe-acme removed, was 1.0"},
	} {
		t.Run(test.name, func(t *testing.T) {
			var want []Entry
			if test.want != "" {
				want = []Entry{{Kind: wire.EventPlugin, AtUnix: start.Unix(), Detail: test.want}}
			}

			var log Log
			log.RecordSnapshotChanges(test.before, test.after, start)
			if differs := test.before.Differs(test.after); !slices.Equal(log.Entries, want) || differs != (want != nil) {
				t.Errorf("got %v (Differs: %v), want %v", log.Entries, differs, want)
			}
		})
	}
}

func TestFailedUpdateIsEvent(t *testing.T) {
	till := order.Extra{Release: &wire.ReleaseMark{Name: "till", Version: "v2"}}
	var log Log
	for _, o := range []order.Order{
		{State: wire.OrderDone, Exit: new(0), Extra: till},
		{State: wire.OrderCancelled, Extra: till},
		{State: wire.OrderDone, Exit: new(1)},
		{State: wire.OrderDone, Exit: new(1), Extra: order.Extra{Release: &wire.ReleaseMark{Name: "till"}}},
		{State: wire.OrderDone, Exit: new(1), Code: wire.OrderUndone, Extra: till},
		{State: wire.OrderDone, Exit: new(3), Extra: order.Extra{Kind: wire.KindUpdate}},
	} {
		log.RecordFailedInstall(&o)
	}

	for range 2 {
		log.RecordSnapshotChanges(MachineSnapshot{}, MachineSnapshot{agentRollbackReason: "it kept crashing"}, time.Time{})
	}

	var got []string
	for _, e := range log.Entries {
		got = append(got, e.Detail)
	}

	if want := []string{"till=v2: undone", "agent: exit code 3", "agent: it kept crashing"}; !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestUneventfulDeletionsDisplaceNoOthers(t *testing.T) {
	now := time.Now()
	all := []StoredDeletion{{Key: "eventful", DeletedAt: now.Add(-time.Hour)}, {Key: "old", DeletedAt: now.Add(-DeletedRetention)}}
	for range maxDeletedMachines {
		all = append(all, StoredDeletion{Key: "uneventful", DeletedAt: now, IsUneventful: true})
	}
	if got := ExpiredDeletions(all, now); len(got) != 2 || got[0].Key != "old" || got[1].Key != "uneventful" {
		t.Errorf("got %+v, want the old deletion and an uneventful one", got)
	}
}

func TestCoverageEndsWhereTheHistoryDoes(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	row := &machine.Row{AdmittedAt: at(100), LastCheckIn: at(500), Reported: machine.Reported{SaidLifecycle: wire.ReportedRunning}}
	plane := Log{RecordingBegan: 50}

	var joined Log
	joined.RecordSnapshotChanges(MachineSnapshot{}, SnapshotOf(row), at(200))
	absent := Log{Entries: slices.Clone(joined.Entries)}
	absent.RecordPresence(PresenceObservation{Absent: true, LastCheckIn: at(500)})
	flapping := Log{Entries: slices.Clone(joined.Entries)}
	for i := range int64(2 * MaxEntries) {
		flapping.RecordPresence(PresenceObservation{Absent: i%2 == 0, LastCheckIn: at(300 + i)})
	}
	deletedByOlderPlane := Deleted{Machine: wire.FormerMachine{DeletedAt: wire.Time{Time: at(800)}},
		Log: Log{Entries: []Entry{{Kind: wire.EventRelease, AtUnix: 400}}}}

	for _, c := range []struct {
		name string
		got  wire.EventCoverage
		want [3]int64 // joined, from and until; 0 for null
	}{
		{"present", joined.Coverage(row, plane, at(900)), [3]int64{200, 50, 500}},
		{"absent", absent.Coverage(row, plane, at(900)), [3]int64{200, 50, 900}},
		{"joined under an older plane", new(Log).Coverage(row, plane, at(900)), [3]int64{100, 50, 500}},
		{"never joined", new(Log).Coverage(&machine.Row{AdmittedAt: at(100)}, plane, at(900)), [3]int64{0, 50, 0}},
		{"too many events", flapping.Coverage(row, plane, at(900)), [3]int64{200, 301, 500}},
		{"too many outages of the plane", joined.Coverage(row, Log{RecordingBegan: 50, DroppedThrough: 250}, at(900)), [3]int64{200, 250, 500}},
		{"nothing is recorded yet", joined.Coverage(row, Log{}, at(900)), [3]int64{200, 0, 500}},
		{"deleted while present", joined.Close(row, at(800)).Coverage(nil, plane), [3]int64{200, 50, 500}},
		{"deleted while absent", Log{Entries: slices.Clone(absent.Entries)}.Close(row, at(800)).Coverage(nil, plane), [3]int64{200, 50, 800}},
		{"deleted by an older plane", deletedByOlderPlane.Coverage(row, plane), [3]int64{100, 50, 800}},
		{"the same without a tombstone", deletedByOlderPlane.Coverage(nil, plane), [3]int64{400, 50, 800}},
	} {
		var got [3]int64
		for i, at := range []*wire.Time{c.got.JoinedAt, c.got.From, c.got.Until} {
			if at != nil {
				got[i] = at.Unix()
			}
		}
		if got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestEarliestDeletionsGoBeyondTotalLimits(t *testing.T) {
	now := time.Now()
	for _, c := range []struct{ count, bytes int }{{maxDeletedMachines + 1, 1}, {3, maxDeletedBytes / 2}} {
		var all []StoredDeletion
		for i := range c.count {
			all = append(all, StoredDeletion{DeletedAt: now.Add(time.Duration(i) * time.Second), Bytes: c.bytes})
		}
		if got := ExpiredDeletions(all, now); len(got) != 1 || !got[0].DeletedAt.Equal(now) {
			t.Errorf("%+v: got %d expired deletions, want only the earliest", c, len(got))
		}
	}
}
