package storetest

import (
	"errors"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/history"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func recordedEvents(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer func() { s.Close() }()

	ctx := t.Context()
	hour := func(n time.Duration) time.Time { return Base.Add(n * time.Hour) }
	b := newBox(t, s, Owner)

	expect := func(since time.Time, want ...string) {
		t.Helper()
		doc, err := s.Events(ctx, []string{b.ID}, since, hour(10))
		var got []string
		for _, e := range doc.Events {
			got = append(got, e.Kind+" "+e.Duration())
		}
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("got %q (%v), want %q", got, err, want)
		}
	}

	expectCoverage := func(until time.Time) {
		t.Helper()
		doc, err := s.Events(ctx, []string{b.ID}, hour(5), hour(10))
		equals := func(got *wire.Time, want time.Time) bool { return got != nil && got.Unix() == want.Unix() }
		c := doc.CoverageByMachine[b.ID]
		if err != nil || !equals(c.JoinedAt, hour(0)) || !equals(c.From, hour(4)) || !equals(c.Until, until) {
			t.Fatalf("got %+v (%v), want coverage until %v", c, err, until)
		}
	}

	b.Body.Readiness = &wire.CheckReadiness{Blockers: []wire.Blocker{{Code: wire.CodeHealthFailing, Severity: wire.SeverityWarn}}}
	b.send(t, s, b.Secret, hour(0))
	b.Body.Readiness = &wire.CheckReadiness{}
	b.send(t, s, b.Secret, hour(1))

	for range 2 {
		err := errors.Join(s.RecordPresence(ctx, []history.PresenceObservation{{MachineID: b.ID, Absent: true, LastCheckIn: hour(1)}}),
			s.RecordPlaneStart(ctx, machine.Epoch{DowntimeStartedAt: hour(2), StoreOpenedAt: hour(4)}, hour(4)))
		if err != nil {
			t.Fatal(err)
		}
	}

	f.Crash(t, s)
	s = f.Open(t)
	expect(Base, "joined ", "unhealthy 1h00m", "absent 9h00m", "plane_down 2h00m")
	expect(hour(5), "absent 9h00m")
	expectCoverage(hour(10))
	if open, err := s.OpenAbsences(ctx); err != nil || open[b.ID].Unix() != hour(1).Unix() {
		t.Fatal(open, err)
	}

	if _, err := s.EditMachine(ctx, b.ID, store.MachineChange{By: Owner, At: hour(5), Delete: true}); err != nil {
		t.Fatal(err)
	}
	if open, err := s.OpenAbsences(ctx); err != nil || len(open) > 0 {
		t.Fatal("a deleted machine is still absent:", open, err)
	}

	s.(expirer).DeleteExpired(ctx, hour(4).Add(history.DeletedRetention))
	expect(Base, "joined ", "unhealthy 1h00m", "absent 4h00m", "plane_down 2h00m", "deleted ")
	expectCoverage(hour(5))
	if page, err := s.DeletedMachines(ctx, ""); err != nil || len(page.Machines) != 1 || page.Machines[0].ID != b.ID {
		t.Fatalf("got %+v (%v), want the deleted machine", page, err)
	}
	if page, err := s.DeletedMachines(ctx, b.ID); err != nil || len(page.Machines) > 0 {
		t.Fatalf("got %+v (%v), want an empty page", page, err)
	}

	s.(expirer).DeleteExpired(ctx, hour(5).Add(history.DeletedRetention))
	expect(Base, "plane_down 2h00m")
}
