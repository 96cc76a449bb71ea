package storetest

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func ownInterval(t *testing.T, f Fixture) { // R9
	s := f.Open(t)
	b := newBox(t, s, Owner)
	policy := machine.Policy{ConfiguredInterval: 30 * time.Second}
	at := func(minutes int) time.Time { return Base.Add(time.Hour + time.Duration(minutes)*time.Minute) }
	label := func(change store.LabelChange) { mustEdit(t, s, b.ID, store.MachineChange{Label: &change}) }
	checkIn := func(minutes int, want machine.OwnInterval) {
		t.Helper()
		if got := b.send(t, s, b.Secret, at(minutes)).OwnInterval; got != want {
			t.Errorf("minute %d: the machine is told %d minutes, want %d", minutes, got, want)
		}
	}
	expect := func(minutes int, want string) {
		t.Helper()
		sel := store.Selection{Presence: want, Policy: policy, Now: at(minutes)}
		stats, err := s.MachineStats(t.Context(), sel, "")
		shown := row(t, s, b.ID).View(policy, s.Epoch(), sel.Now).Presence
		if listed := selected(t, s, sel); err != nil || shown != want || listed != "box" || stats.All != 1 {
			t.Errorf("minute %d: want %s; the machine is %s, the list is %q, and the count is %d: %v", minutes, want, shown, listed, stats.All, err)
		}
	}

	checkIn(0, 0)
	label(store.LabelChange{Set: map[string]string{naming.CheckInIntervalLabel: "10m"}})
	expect(3, wire.Absent) // the machine does not know its new interval yet
	checkIn(4, 10)
	checkIn(14, 10)
	expect(34, wire.Present)
	expect(35, wire.Absent)

	label(store.LabelChange{Set: map[string]string{naming.CheckInIntervalLabel: "2m"}})
	expect(34, wire.Present)
	checkIn(40, 2)
	expect(45, wire.Absent)

	label(store.LabelChange{Remove: []string{naming.CheckInIntervalLabel}})
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = f.Open(t)
	expect(44, wire.Present)
	checkIn(50, 0)
	expect(53, wire.Absent)
}
