package storetest

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func mustEdit(t *testing.T, s store.Store, id string, ch store.MachineChange) {
	t.Helper()
	ch.By, ch.At = Owner, Base
	if _, err := s.EditMachine(t.Context(), id, ch); err != nil {
		t.Fatal(err)
	}
}

// selected returns the names of the selected machines. It reads them in pages of two.
func selected(t *testing.T, s store.Store, sel store.Selection) string {
	t.Helper()
	var names []string
	for after := (wire.MachineSortKey{}); ; {
		page, err := s.FindMachines(t.Context(), sel, after, 2)
		if err != nil || len(page) > 2 {
			t.Fatal(page, err)
		}
		if len(page) == 0 {
			return strings.Join(names, " ")
		}

		before := len(names)
		err = s.ReadMachines(t.Context(), sel, page, func(r *machine.Row) error { names = append(names, r.Name); return nil })
		if err != nil || len(names)-before != len(page) {
			t.Fatalf("found %v, but read %v: %v", page, names[before:], err)
		}
		after = page[len(page)-1]
	}
}

func selectionFollowsChanges(t *testing.T, f Fixture) {
	s, now := f.Open(t), Base.Add(time.Hour)
	add := func(by machine.Requester, name, env string, lastCheckIn time.Time, blockers ...string) *Box {
		b := newBox(t, s, by)
		mustEdit(t, s, b.ID, store.MachineChange{Label: &store.LabelChange{Set: map[string]string{"env": env}}})
		b.Body = Running(blockers...)
		b.Body.HostName, b.Body.AgentVersion = name, "v-"+env
		b.Body.Level = wire.CurrentLevel
		b.send(t, s, b.Secret, lastCheckIn)
		return b
	}
	add(Owner, "web", "prod", now)
	add(Member, "web", "test", Base)
	db := add(Owner, "db", "prod", now, "disk_floor")
	moved, gone := add(Member, "old", "old", now), add(Owner, "gone", "old", now)
	mustEdit(t, s, newBox(t, s, Owner).ID, store.MachineChange{NewName: new("new")})

	old := store.Selection{Labels: wire.Selector{{Key: "env", Value: "old"}}}
	outdated, err := s.FindMachines(t.Context(), old, wire.MachineSortKey{}, 9)
	if err != nil || len(outdated) != 2 {
		t.Fatal(outdated, err)
	}
	mustEdit(t, s, moved.ID, store.MachineChange{NewName: new("web2")})
	mustEdit(t, s, moved.ID, store.MachineChange{Label: &store.LabelChange{Set: map[string]string{"rack": "7"}, Remove: []string{"env"}}})
	mustEdit(t, s, gone.ID, store.MachineChange{Delete: true})
	if err := s.ReadMachines(t.Context(), old, outdated, func(r *machine.Row) error { return fmt.Errorf("%s is still selected", r.Name) }); err != nil {
		t.Error(err)
	}

	check := func() {
		for name, want := range map[string]bool{"old": true, "gone": true, "web": false, "web2": false, "new": false} {
			if got, err := s.IsFormerMachineName(t.Context(), name); got != want || err != nil {
				t.Errorf("IsFormerMachineName(%q) = %t, %v, want %t", name, got, err, want)
			}
		}

		for _, c := range []struct {
			sel  store.Selection
			want string
		}{
			{store.Selection{}, "db new web web web2"},
			{store.Selection{Name: "web"}, "web web"},
			{store.Selection{Name: "old"}, ""},
			{store.Selection{NameOrIDPrefix: "we"}, "web web web2"},
			{store.Selection{NameOrIDPrefix: db.ID[:20]}, "db"},
			{store.Selection{NamePrefix: "m"}, ""},
			{store.Selection{Owner: "mo"}, "web web2"},
			{old, ""},
			{store.Selection{Labels: wire.Selector{{Key: "env", Value: "prod"}}}, "db web"},
			{store.Selection{Labels: wire.Selector{{Key: "env", Value: "prod", Negated: true}}, Owner: "dana"}, "new"},
			{store.Selection{Blocker: "disk_floor"}, "db"},
			{store.Selection{AgentVersion: "v-old"}, "web2"},
			{store.Selection{Presence: wire.Never}, "new"},
			{store.Selection{Lifecycle: wire.LifecycleUnknown}, "web"},
			{store.Selection{Readiness: wire.Blocked}, "db"},
			{store.Selection{AcceptsWork: new(true)}, "web web2"},
		} {
			c.sel.Now = now
			if got := selected(t, s, c.sel); got != c.want {
				t.Errorf("%+v selects %q, want %q", c.sel, got, c.want)
			}
		}

		c, err := s.MachineStats(t.Context(), store.Selection{Now: now}, "env")
		if err != nil || c.Counts != (store.Counts{All: 5, Present: 3, Absent: 1, NeverCheckedIn: 1, Silent: 1, Blocked: 1, Accepting: 2}) ||
			len(c.ByLabelValue) != 2 || c.ByLabelValue["prod"].Blocked != 1 || c.ByLabelValue["test"].Silent != 1 ||
			c.Ungrouped.All != 2 || c.MachinesByBlocker["disk_floor"] != 1 {
			t.Errorf("%+v, %v", c, err)
		}

		for prefix, want := range map[string]string{"": "env rack", "r": "rack", "env=": "env=prod env=test", "env=t": "env=test", "@owner=": ""} {
			if got, err := s.CompleteLabels(t.Context(), prefix, 2); err != nil || strings.Join(got, " ") != want {
				t.Errorf("labels for %q: %q, %v", prefix, got, err)
			}
		}
	}

	check()
	if err := s.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}

	f.Crash(t, s)
	s = f.Open(t)
	defer s.Close()
	check()
}

func auditSinceWithClockSetBack(t *testing.T, f Fixture) {
	s, late := f.Open(t), Base.Add(time.Hour)
	for range 2 {
		admitBox(t, s, Owner, late)
		var group sync.WaitGroup
		for range 210 {
			group.Go(func() {
				for range 10 {
					a := machine.Admission{By: Owner, Installation: secret.New("").Digest(), CredentialDigest: secret.New("").Digest()}
					if _, err := s.Admit(t.Context(), a, Base); err != nil {
						t.Error(err)
					}
				}
			})
		}

		group.Wait()
	}

	for want := 2; want <= 3; want++ {
		if a, err := s.Audit(t.Context(), store.AuditFilter{Since: late}); err != nil || len(a.Entries) != want {
			t.Errorf("%d entries, want %d: %v", len(a.Entries), want, err)
		}
		f.Crash(t, s)
		s = f.Open(t)
		admitBox(t, s, Owner, late)
	}

	s.Close()
}

func behindMarksOnlyAbsent(t *testing.T, f Fixture) { // R22
	s, policy := f.Open(t), machine.Policy{ConfiguredInterval: 30 * time.Second}
	defer s.Close()

	b := newBox(t, s, Owner)
	last := Base.Add(time.Hour)
	b.send(t, s, b.Secret, last)

	for _, step := range []struct {
		name           string
		do             func(at time.Time) error
		at, shownAfter time.Duration // since the first check-in
		shown          bool
	}{
		{"rejected while the machine checks in", nil, 30 * time.Second, time.Hour, false},
		{"rejected while it is still present", nil, 90 * time.Second, 90 * time.Second, false},
		{"absent afterwards", nil, 90 * time.Second, 5 * time.Minute, true},
		{"back, and absent again", func(at time.Time) error { b.send(t, s, b.Secret, at); return nil }, 6 * time.Minute, time.Hour, false},
	} {
		if step.do == nil {
			step.do = func(at time.Time) error { return s.RecordStaleCredential(t.Context(), b.ID, policy, at) }
		}
		if err := step.do(last.Add(step.at)); err != nil {
			t.Fatal(err)
		}

		all := store.Selection{Policy: policy, Now: last.Add(step.shownAfter)}
		stats, err := s.MachineStats(t.Context(), all, "")
		view := row(t, s, b.ID).View(policy, s.Epoch(), all.Now)
		all.Blocker = wire.ConcernBehind
		found, counted, listed := selected(t, s, all) != "", stats.MachinesByBlocker[all.Blocker] == 1, len(view.Readiness.Blockers) == 1
		if got := [3]bool{found, counted, listed}; err != nil || got != [3]bool{step.shown, step.shown, step.shown} {
			t.Errorf("%s: found, counted and listed are %v: %v", step.name, got, err)
		}
	}
}
