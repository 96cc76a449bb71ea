// Package storetest is the suite that every implementation of store.Store must
// pass. It only uses the interface.
package storetest

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// Fixture is a store that can be reopened.
type Fixture interface {
	// Open opens the store, or opens it again after Close or Crash. It then contains
	// everything that was durable.
	Open(t *testing.T) store.Store
	// Crash simulates a killed process. Everything that was not durable is lost.
	Crash(t *testing.T, s store.Store)
}

// The people who make changes in the suite.
var (
	Owner  = machine.Requester{AuditActor: "person:dana", Person: "dana", HasOwnerRole: true}
	Member = machine.Requester{AuditActor: "person:mo", Person: "mo"}
	Other  = machine.Requester{AuditActor: "person:ola", Person: "ola"}
)

// Run runs the suite. fresh() must return a new, empty store.
func Run(t *testing.T, fresh func(t *testing.T) Fixture) {
	for _, c := range []struct {
		name string
		f    func(*testing.T, Fixture)
	}{
		{"MachineFromAdmissionToDeletion", machineLifecycle},
		{"AdmissionKeepsWorkingCredential", admission},
		{"AdmissionInAdvanceWorksOnce", admissionWorksOnce},
		{"AdmissionInAdvanceExpires", admissionExpires},
		{"ParallelAdmissionsCreateOneMachine", admissionRace},
		{"LateCheckChangesNothing", sequence},
		{"PresenceFollowsOwnInterval", ownInterval},
		{"ShortCheckCountsOnlyWithStoredBody", shortCheckIns},
		{"ResultBringsFacts", resultBringsFacts},
		{"OnlyOwnersChangeMachine", ownership},
		{"FirstUseOfNextSecretPromotesIt", rotation},
		{"MachineMovesToMutualTLSAndBack", credentialKinds},
		{"PendingRotationsAreCounted", rotationsUnderWay},
		{"ParallelRequestsToRotateBecomeOne", askedAtOnce},
		{"OnlyMatchingEchoClearsRequest", requests},
		{"EventsAreRecordedOnceAndSurviveCrash", recordedEvents},
		{"UncopiedBackupIsNoticed", backupCopies},
		{"KeyIsListedInItsLastTwoWeeks", expiringKeys},
		{"UploadClearsOnlyItsRequest", uploads},
		{"UploadsHaveTheirOwnLimit", uploadLimit},
		{"LaterRequestToProbeReplacesOpenOne", probeRequests},
		{"NameComesFromFirstUsableHostName", names},
		{"SimultaneousApprovalsDoNotShareName", simultaneousApprovals},
		{"TakenSuggestionIsNeverAdopted", takenSuggestion},
		{"ReplacementKeepsNameAndIsLinkedByID", replacedMachine},
		{"ReopenedStoreHasAllChanges", reopen},
		{"MachineStaysPresentIfCrashLosesFirstCheck", firstCheckInLost},
		{"Persons", persons},
		{"JoinTokens", joinTokens},
		{"KeyOrigins", keyOrigins},
		{"Tokens", tokens},
		{"TokensOfPersonAreLimited", tokensAreLimited},
		{"LockedOrRemovedPersonLosesAccess", personChanges},
		{"SomeOwnerCanLogIn", someOwnerCanLogIn},
		{"NewKeysVouchAfterOneHour", newKeysVouchLater},
		{"InvitationDoesNotRestoreRemovedKey", removedKeysStayAway},
		{"InvitedPersonGetsKeyThatOthersAdded", claimedKeys},
		{"BrowserSessionEndsWithLoginSession", browserEndsWithLogin},
		{"ThiefCannotEndSessionsOfOtherKeys", thiefEndsNoOtherSession},
		{"RecoveredOwnerIsAlone", recoveryEvictsThieves},
		{"ApprovalIsCollectedOnce", enrollments},
		{"OnlyBrowserGetsItsDecisionAgain", onlyBrowserGetsItsDecisionAgain},
		{"CopyOfImageWaitsUntilAdmitted", imageRequests},
		{"ReadmissionsHaveTheirOwnQueue", readmissionQueue},
		{"OnlyForgottenMachineIsRecreated", recreation},
		{"WrongCodesOfPersonAreLimited", guesses},
		{"FloodRemovesNoOtherWaitingMachine", floods},
		{"OutdatedCredentialMarksOnlyAbsentMachine", behindMarksOnlyAbsent},
		{"SelectionFollowsChanges", selectionFollowsChanges},
		{"AuditSinceFindsEntriesAfterClockWasSetBack", auditSinceWithClockSetBack},
		{"AuditEntriesFormChain", auditChain},
		{"OldAuditEntriesCanBeRemoved", auditPrune},
		{"ParallelChecksAreAllStored", manyAtOnce},
		{"Backup", backup},
		{"OneWriterChangesSharedRecord", sharedRecords},
		{"UsesOfGateTokenAreCounted", gateUses},
		{"StateAndEventsAreStoredTogether", steering},
		{"FetchingMaterialNeedsWorkingCredential", materialStandings},
		{"OrdersSurviveCrash", ordersSurviveCrash},
		{"OrdersNeedWorkingCredential", ordersNeedCredential},
		{"SameOrderIsSubmittedOnce", sameOrderIsSubmittedOnce},
		{"LaterOrderReplacesEarlierOnes", laterOrderReplacesEarlierOnes},
		{"OrdersEndWithRights", ordersEndWithRights},
		{"NewPersonGetsNoOrdersOfFormerOne", newPersonGetsNoOrders},
		{"OrdersExpire", ordersExpire},
		{"OrdersAreListedInPages", ordersAreListedInPages},
	} {
		t.Run(c.name, func(t *testing.T) { c.f(t, fresh(t)) })
	}

	t.Run("Batches", func(t *testing.T) { runBatches(t, fresh) })
	t.Run("ChangesOfRightsNeedKey", func(t *testing.T) { changesNeedAKey(t, fresh) })
	t.Run("Roles", func(t *testing.T) { runRoles(t, fresh) })
	t.Run("StoreMatchesModel", func(t *testing.T) { model(t, fresh) })
}

func row(t *testing.T, s store.Store, id string) *machine.Row {
	t.Helper()
	r, err := s.Machine(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func machineLifecycle(t *testing.T, f Fixture) { // R23
	s := f.Open(t)
	defer s.Close()

	b := newBox(t, s, Owner)
	if r := row(t, s, b.ID); !r.LastCheckIn.IsZero() || r.Owner != "dana" {
		t.Fatalf("%+v", r)
	}

	at := Base.Add(time.Minute)
	for i := range 3 {
		if out := b.send(t, s, b.Secret, at.Add(time.Duration(i)*time.Second)); out.Validity != machinecred.Current || out.CredentialGeneration != 1 {
			t.Fatalf("%+v", out)
		}
	}

	if r := row(t, s, b.ID); !r.LastCheckIn.Equal(at.Add(2*time.Second)) || r.Reported.SaidLifecycle != wire.ReportedRunning {
		t.Fatalf("%+v", r)
	}
	if out := b.send(t, s, secret.New("fm_"), at); out.Validity != machinecred.Unknown {
		t.Fatalf("%+v", out)
	}

	unauthenticated := &Box{ID: wire.NewMachineID(), Instance: "a", Body: Running()}
	if out := unauthenticated.send(t, s, b.Secret, at); out.Validity != machinecred.Unknown {
		t.Fatalf("%+v", out)
	}

	unauthenticated.ID = "not an ID"
	if out := unauthenticated.send(t, s, b.Secret, at); out.Validity != machinecred.Unknown {
		t.Fatalf("%+v", out)
	}

	gone, err := s.EditMachine(t.Context(), b.ID, store.MachineChange{By: Owner, At: at.Add(time.Hour), Delete: true})
	if err != nil || gone.Deleted == nil {
		t.Fatal(err)
	}
	late := at.Add(2 * time.Hour)
	if out := b.send(t, s, b.Secret, late); out.Validity != machinecred.Revoked {
		t.Fatalf("%+v", out)
	}
	_, err = s.Machine(t.Context(), b.ID)
	var ge *store.MachineDeletedError
	if !errors.As(err, &ge) || ge.Deleted.By != "person:dana" || ge.Deleted.CredentialLastPresented == nil || !ge.Deleted.CredentialLastPresented.Equal(late) {
		t.Fatalf("%v", err)
	}
	if _, err := s.EditMachine(t.Context(), b.ID, store.MachineChange{By: Owner, At: at, Delete: true}); !errors.As(err, &ge) {
		t.Fatal(err)
	}
	if _, err := s.Machine(t.Context(), wire.NewMachineID()); !errors.Is(err, store.ErrNotFound) {
		t.Fatal(err)
	}
	clean(t, s)
}

func clean(t *testing.T, s store.Store) {
	t.Helper()
	problems, err := s.Verify(t.Context())
	if err != nil || len(problems) > 0 {
		t.Fatal(problems, err)
	}
}

func admission(t *testing.T, f Fixture) { // R6, R23
	s := f.Open(t)
	defer s.Close()

	inst := secret.New("").Digest()
	admit := func(by machine.Requester, sec secret.Text) (store.AdmitResult, error) {
		return s.Admit(t.Context(), machine.Admission{By: by, Installation: inst, CredentialDigest: sec.Digest(), Name: "web"}, Base)
	}
	first, second, third := secret.New("fm_"), secret.New("fm_"), secret.New("fm_")
	a, err := admit(Member, first)
	if err != nil || a.Outcome != machinecred.AdmitNew {
		t.Fatal(a, err)
	}

	id := a.Row.ID
	if a, err = admit(Member, first); err != nil || a.Outcome != machinecred.AdmitUnchanged || a.Row.ID != id {
		t.Fatal(a, err)
	}

	if _, err = admit(Other, second); !errors.Is(err, machine.ErrNotYours) {
		t.Fatal(err)
	}
	if a, err = admit(Member, second); err != nil || a.Outcome != machinecred.AdmitReplaced || a.Row.ID != id {
		t.Fatal(a, err)
	}

	b := &Box{ID: id, Instance: "a", Body: Running()}
	if out := b.send(t, s, first, Base); out.Validity != machinecred.Unknown {
		t.Fatal(out)
	}

	if out := b.send(t, s, second, Base); out.Validity != machinecred.Current {
		t.Fatal(out)
	}
	if a, err = admit(Owner, third); err != nil || a.Outcome != machinecred.AdmitInUse || a.Row.ID != id {
		t.Fatal(a, err)
	}
	if out := b.send(t, s, third, Base); out.Validity != machinecred.Unknown {
		t.Fatal(out)
	}

	if _, err := s.EditMachine(t.Context(), id, store.MachineChange{By: Member, At: Base, Delete: true}); err != nil {
		t.Fatal(err)
	}
	if a, err = admit(Other, third); err != nil || a.Outcome != machinecred.AdmitNew || a.Row.ID == id || a.Row.Owner != "ola" {
		t.Fatal(a, err)
	}
	clean(t, s)
}

func admissionRace(t *testing.T, f Fixture) { // R6: never a second machine for one installation
	s := f.Open(t)
	defer s.Close()

	inst := secret.New("").Digest()
	ids := make([]string, 16)
	var wg sync.WaitGroup
	for i := range ids {
		wg.Go(func() {
			a, err := s.Admit(t.Context(), machine.Admission{By: Owner, Installation: inst, CredentialDigest: secret.New("fm_").Digest()}, Base)
			if err == nil {
				ids[i] = a.Row.ID
			}
		})
	}

	wg.Wait()
	slices.Sort(ids)
	if u := slices.Compact(ids); len(u) != 1 || u[0] == "" {
		t.Fatal(u)
	}
	clean(t, s)
}

func sequence(t *testing.T, f Fixture) { // R12
	s := f.Open(t)
	defer s.Close()

	b := newBox(t, s, Owner)
	at := func(n int) time.Time { return Base.Add(time.Duration(n) * time.Second) }
	say := func(seq uint64, body wire.CheckBody, n int) *machine.Row {
		t.Helper()
		b.Body = body
		if _, err := b.raw(t, s, b.Secret, seq, at(n)); err != nil {
			t.Fatal(err)
		}
		return row(t, s, b.ID)
	}

	say(1, Running(), 1)
	say(2, Running(), 2)
	say(5, Running(), 5) // a plain check-in, so its sequence number is only in memory
	if r := say(3, Stopping(wire.ReasonPerson), 6); r.Reported.SaidLifecycle != wire.ReportedRunning || !r.LastCheckIn.Equal(at(5)) {
		t.Fatalf("a late check changed something: %+v", r)
	}

	if r := say(6, Stopping(wire.ReasonPerson), 7); r.Reported.SaidLifecycle != wire.ReportedStopping || r.Reported.StopReason != wire.ReasonPerson {
		t.Fatalf("%+v", r)
	}
	if r := say(4, Running(), 8); r.Reported.SaidLifecycle != wire.ReportedStopping {
		t.Fatalf("%+v", r)
	}

	b.Instance = "b"
	if r := say(1, Running(), 9); r.Reported.SaidLifecycle != wire.ReportedRunning || !r.LastCheckIn.Equal(at(9)) {
		t.Fatalf("%+v", r)
	}
}

func ownership(t *testing.T, f Fixture) { // R8, R13
	s := f.Open(t)
	defer s.Close()

	b := newBox(t, s, Member)
	name, kind := "x", "rotate"
	for _, ch := range []store.MachineChange{
		{NewName: &name},
		{Label: &store.LabelChange{Set: map[string]string{"a": "b"}}},
		{Request: &machine.Request{Kind: kind}},
		{Delete: true},
	} {
		ch.At = Base
		for _, by := range []machine.Requester{Other, {AuditActor: "person:"}} {
			ch.By = by
			if _, err := s.EditMachine(t.Context(), b.ID, ch); !errors.Is(err, machine.ErrNotYours) {
				t.Errorf("change by %s: %v, want ErrNotYours (%+v)", by.AuditActor, err, ch)
			}
		}
	}

	for _, by := range []machine.Requester{Member, Owner} {
		n := "of-" + by.Person
		if r, err := s.EditMachine(t.Context(), b.ID, store.MachineChange{By: by, At: Base, NewName: &n}); err != nil || r.Name != n {
			t.Error(err)
		}
	}
}

func names(t *testing.T, f Fixture) { // R14
	s := f.Open(t)
	defer s.Close()

	b := newBox(t, s, Owner)
	for _, step := range []struct{ says, name string }{
		{"", ""}, {"192.0.2.7", ""}, {"ip-10-0-0-7", ""}, {"Web-1.Example.ORG", "web-1"}, {"other", "web-1"},
	} {
		b.Body.HostName = step.says
		b.send(t, s, b.Secret, Base)
		if r := row(t, s, b.ID); r.Name != step.name {
			t.Errorf("after a check with the host name %q, the name is %q, want %q", step.says, r.Name, step.name)
		}
	}

	c := newBox(t, s, Owner)
	mine := "mine"
	if _, err := s.EditMachine(t.Context(), c.ID, store.MachineChange{By: Owner, At: Base, NewName: &mine}); err != nil {
		t.Fatal(err)
	}

	c.send(t, s, c.Secret, Base)
	if r := row(t, s, c.ID); r.Name != "mine" {
		t.Error(r.Name)
	}
}

// firstCheckInLost tests that a machine stays present if a crash loses its first
// check-in.
func firstCheckInLost(t *testing.T, f Fixture) { // R19
	s := f.Open(t)
	b := admitBox(t, s, Owner, Base.Add(-time.Hour))
	if err := s.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}

	b.send(t, s, b.Secret, Base.Add(time.Second))
	f.Crash(t, s)
	s = f.Open(t)
	defer s.Close()

	p := machine.Policy{ConfiguredInterval: time.Minute}
	if word, _ := p.Presence(row(t, s, b.ID).LastCheckIn, Base.Add(2*time.Second), s.Epoch()); word != wire.Present {
		t.Errorf("after an outage of the plane, the machine is %s, want present: last check %v, %+v", word, row(t, s, b.ID).LastCheckIn, s.Epoch())
	}
}

func reopen(t *testing.T, f Fixture) {
	s := f.Open(t)
	b := newBox(t, s, Owner)
	b.Body = Running("disk_floor")
	b.send(t, s, b.Secret, Base)
	b.send(t, s, b.Secret, Base.Add(time.Minute))

	two := secret.New("fm_")
	if _, err := s.StageRotation(t.Context(), store.CredentialRotation{
		Machine:         b.ID,
		Presented:       machine.Bearer(b.Secret.Digest()),
		NewGeneration:   2,
		NewSecretDigest: two.Digest(),
		At:              Base,
	}); err != nil {
		t.Fatal(err)
	}

	dead := newBox(t, s, Owner)
	dead.send(t, s, dead.Secret, Base)
	if _, err := s.EditMachine(t.Context(), dead.ID, store.MachineChange{By: Owner, At: Base, Delete: true}); err != nil {
		t.Fatal(err)
	}

	before := row(t, s, b.ID)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	s = f.Open(t)
	if s.Epoch().DowntimeStartedAt.IsZero() || s.Epoch().StoreOpenedAt.Before(s.Epoch().DowntimeStartedAt) {
		t.Errorf("%+v", s.Epoch())
	}

	if after := row(t, s, b.ID); !reflect.DeepEqual(after, before) {
		t.Errorf("the row changed when the store was opened again:\n%+v\n%+v", before, after)
	}
	if out := dead.send(t, s, dead.Secret, Base); out.Validity != machinecred.Revoked {
		t.Error(out)
	}
	if out := b.send(t, s, two, Base); out.Validity != machinecred.Next {
		t.Error(out)
	}

	// The store has confirmed that the staged secret is now current, so this change must survive a crash.
	f.Crash(t, s)
	s = f.Open(t)
	defer s.Close()

	if out := b.send(t, s, b.Secret, Base); out.Validity != machinecred.Behind {
		t.Error("the promotion was lost:", out)
	}
	if out := b.send(t, s, two, Base); out.Validity != machinecred.Current {
		t.Error(out)
	}
	clean(t, s)
}

func auditChain(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()

	changed := s.AuditChanged()
	b := newBox(t, s, Owner)
	select {
	case <-changed:
	default:
		t.Error("AuditChanged did not announce a new entry")
	}

	c := newBox(t, s, Owner)
	for _, x := range []*Box{b, c} {
		x.send(t, s, x.Secret, Base)
	}

	s.EditMachine(t.Context(), b.ID, store.MachineChange{By: Owner, At: Base.Add(time.Hour), Delete: true})
	all, err := s.Audit(t.Context(), store.AuditFilter{})
	if err != nil {
		t.Fatal(err)
	}

	head := audit.Genesis
	var actions []string
	for _, e := range all.Entries {
		if head, err = audit.VerifyNext(head, e); err != nil {
			t.Fatal(err)
		}
		actions = append(actions, e.Action)
	}

	want := []string{"machine.admit", "machine.admit", "machine.name", "machine.name", "machine.delete"}
	if head != all.Head || !slices.Equal(actions, want) {
		t.Fatal(head, all.Head, actions)
	}

	if got, err := s.AuditHead(t.Context()); err != nil || got != head {
		t.Fatal(got, err)
	}

	for _, q := range []struct {
		f store.AuditFilter
		n int
	}{
		{store.AuditFilter{Machine: b.ID}, 3},
		{store.AuditFilter{AfterSeq: 3}, 2},
		{store.AuditFilter{Limit: 2}, 2},
		{store.AuditFilter{Since: Base.Add(time.Minute)}, 1},
	} {
		if got, err := s.Audit(t.Context(), q.f); err != nil || len(got.Entries) != q.n || got.Head != head {
			t.Errorf("filter %+v: %d entries, want %d, %v", q.f, len(got.Entries), q.n, err)
		}
	}
}

func manyAtOnce(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()

	const n = 700 // more machines than one page of the bolt store holds
	boxes := make([]*Box, n)
	var wg sync.WaitGroup
	for w := range 16 {
		wg.Go(func() {
			for i := w; i < n; i += 16 {
				b := newBox(t, s, Owner)
				b.Body.HostName = ""
				for range 3 {
					b.send(t, s, b.Secret, Base.Add(time.Duration(i)*time.Second))
				}
				boxes[i] = b
			}
		})
	}

	wg.Wait()
	got := map[string]time.Time{}
	err := s.EachMachine(t.Context(), func(r *machine.Row) error {
		got[r.ID] = r.LastCheckIn
		return nil
	})
	if err != nil || len(got) != n {
		t.Fatal(len(got), err)
	}

	for i, b := range boxes {
		if !got[b.ID].Equal(Base.Add(time.Duration(i) * time.Second)) {
			t.Fatalf("the last check of machine %d was at %s, want %s", i, got[b.ID], Base.Add(time.Duration(i)*time.Second))
		}
	}

	if st := s.Stats(); st.Machines != n {
		t.Error(st)
	}
	clean(t, s)
}

func backup(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()
	newBox(t, s, Owner)
	var b bytes.Buffer
	if err := s.Backup(t.Context(), &b); err != nil || b.Len() == 0 {
		t.Fatal(b.Len(), err)
	}
}
