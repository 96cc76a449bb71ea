package storetest

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func (a applicant) approve(t *testing.T, s store.Store, name string) (store.DecisionResult, error) {
	return s.DecideEnrollment(t.Context(), store.EnrollmentDecision{By: Owner, At: Base, CodeDigest: a.digest(), Approve: true, MachineName: name})
}

// admitWithFreeName admits a machine whose name, or whose suggestion if the name is "", must be free.
func admitWithFreeName(t *testing.T, s store.Store, name string) (*Box, error) {
	b := &Box{Secret: secret.New("fm_"), Instance: "first", Body: Running()}
	did, err := s.Admit(t.Context(), machine.Admission{By: Owner, Installation: secret.New("").Digest(),
		CredentialDigest: b.Secret.Digest(), Name: name, NeedsFreeName: true}, Base)
	if err == nil {
		b.ID = did.Row.ID
	}
	return b, err
}

func mustAdmitWithFreeName(t *testing.T, s store.Store, name string) *Box {
	t.Helper()
	b, err := admitWithFreeName(t, s, name)
	if err != nil {
		t.Fatalf("admitting %q: %v", name, err)
	}
	return b
}

func mustChange(t *testing.T, s store.Store, id string, change store.MachineChange) {
	t.Helper()
	change.By, change.At = Owner, Base
	if _, err := s.EditMachine(t.Context(), id, change); err != nil {
		t.Fatal(err)
	}
}

func isNameTaken(err error) bool { return errors.As(err, new(*store.NameTakenError)) }

func simultaneousApprovals(t *testing.T, f Fixture) { // R14
	s := f.Open(t)
	defer s.Close()

	mustAdmitWithFreeName(t, s, "till-10")
	mustAdmitWithFreeName(t, s, "TILL")
	spellings := []string{"till-1", "till-1", "Till-1", "TILL-1", "tiLl-1"}
	var applicants []applicant
	for range spellings {
		applicants = append(applicants, apply(t, s, Base))
	}

	errs := make([]error, len(spellings))
	var wg sync.WaitGroup
	for i, a := range applicants {
		wg.Go(func() { _, errs[i] = a.approve(t, s, spellings[i]) })
	}
	wg.Wait()

	if others := slices.DeleteFunc(slices.Clone(errs), isNameTaken); len(others) != 1 || others[0] != nil {
		t.Fatalf("got %v, want one success and a taken name for the rest", errs)
	}

	refused := applicants[slices.IndexFunc(errs, isNameTaken)]
	if _, err := refused.approve(t, s, "tILL-1"); !isNameTaken(err) {
		t.Errorf("a later approval with the name: got %v, want a taken name", err)
	}
	if _, err := refused.approve(t, s, "till-2"); err != nil {
		t.Errorf("repeating the approval with a free name: %v", err)
	}
}

func takenSuggestion(t *testing.T, f Fixture) { // R14
	s := f.Open(t)
	first, second := mustAdmitWithFreeName(t, s, ""), mustAdmitWithFreeName(t, s, "")
	f.Crash(t, s)
	s = f.Open(t)
	defer s.Close()

	suggest := func(b *Box, host, want string) {
		t.Helper()
		b.Body.HostName = host
		b.send(t, s, b.Secret, Base)
		if got := row(t, s, b.ID).Name; got != want {
			t.Errorf("after suggesting %q: got the name %q, want %q", host, got, want)
		}
	}
	listed := func() []wire.MachineSortKey {
		t.Helper()
		found, err := s.FindMachines(t.Context(), store.Selection{Blocker: wire.ConcernNameTaken}, wire.MachineSortKey{}, 9)
		if err != nil {
			t.Fatal(err)
		}
		return found
	}

	suggest(first, "pi", "pi")
	suggest(second, "Pi.local", "")
	mustChange(t, s, first.ID, store.MachineChange{Delete: true})
	suggest(second, "pi", "")
	suggest(second, "other", "")
	if got := listed(); len(got) != 1 || got[0].ID != second.ID {
		t.Errorf("got %v, want the unnamed machine", got)
	}

	suggest(mustAdmitWithFreeName(t, s, ""), "pi", "pi")
	suggest(admitBox(t, s, Owner, Base), "pi", "pi") // a reinstall, which replaces its namesake afterwards
	mustChange(t, s, second.ID, store.MachineChange{NewName: new("pi")})
	if got := listed(); len(got) != 0 {
		t.Errorf("after the rename: got %v, want no machines", got)
	}
}

func replacedMachine(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()

	labels := map[string]string{"customer": "a"}
	old := mustAdmitWithFreeName(t, s, "web")
	mustChange(t, s, old.ID, store.MachineChange{Label: &store.LabelChange{Set: labels}})
	mustChange(t, s, newBox(t, s, Owner).ID, store.MachineChange{NewName: new("Web")})
	mustChange(t, s, old.ID, store.MachineChange{NewName: new(naming.ReplacedNamePrefix(old.ID) + "web")})

	successor := mustAdmitWithFreeName(t, s, "web")
	if _, err := admitWithFreeName(t, s, "web"); !isNameTaken(err) {
		t.Errorf("a second successor: got %v, want a taken name", err)
	}

	retire := store.LabelChange{Set: map[string]string{naming.ReplacedByLabel: "web"}, Remove: []string{"customer"}}
	mustChange(t, s, old.ID, store.MachineChange{Label: &retire})
	mustChange(t, s, old.ID, store.MachineChange{Delete: true})
	deleted, err := s.DeletedMachines(t.Context(), "")
	if err != nil || len(deleted.Machines) != 1 {
		t.Fatalf("got %+v, error %v; want one deleted machine", deleted, err)
	}
	if got := deleted.Machines[0].Replaced; got.SuccessorID != successor.ID || !maps.Equal(got.FormerLabels, labels) {
		t.Errorf("got %+v, want the successor %s and the labels %v", got, successor.ID, labels)
	}
}
