package storetest

import (
	"errors"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

func rotation(t *testing.T, f Fixture) { // R20
	s := f.Open(t)
	defer s.Close()

	b := newBox(t, s, Owner)
	one, two := b.Secret, secret.New("fm_")
	b.send(t, s, one, Base)
	rotate := func(by secret.Text, gen int64, d secret.Digest) (machinecred.Validity, error) {
		did, err := s.StageRotation(t.Context(), store.CredentialRotation{Machine: b.ID, Presented: machine.Bearer(by.Digest()),
			NewGeneration: gen, NewSecretDigest: d, At: Base})
		return did.PresentedValidity, err
	}

	if st, err := rotate(secret.New("fm_"), 2, two.Digest()); err != nil || st != machinecred.Unknown {
		t.Fatal(st, err)
	}

	for range 2 {
		if st, err := rotate(one, 2, two.Digest()); err != nil || st != machinecred.Current {
			t.Fatal(st, err)
		}
	}

	if _, err := rotate(one, 3, secret.New("fm_").Digest()); !errors.Is(err, machinecred.ErrGeneration) {
		t.Fatal(err)
	}
	if out := b.send(t, s, one, Base); out.Validity != machinecred.Current || out.CredentialGeneration != 1 {
		t.Fatal(out)
	}
	if out := b.send(t, s, two, Base); out.Validity != machinecred.Next || out.CredentialGeneration != 2 {
		t.Fatal(out)
	}

	if out := b.send(t, s, two, Base); out.Validity != machinecred.Current || out.CredentialGeneration != 2 {
		t.Fatal(out)
	}
	if out := b.send(t, s, one, Base); out.Validity != machinecred.Behind {
		t.Fatal(out)
	}
	if st, err := rotate(one, 2, secret.New("fm_").Digest()); err != nil || st != machinecred.Behind {
		t.Fatal(st, err)
	}

	if st, err := rotate(two, 2, two.Digest()); err != nil || st != machinecred.Current {
		t.Fatal("a repeated rotation must be accepted:", st, err)
	}

	// A staged secret also becomes current when it authenticates a rotation request.
	three, four := secret.New("fm_"), secret.New("fm_")
	rotate(two, 3, three.Digest())
	if st, err := rotate(three, 4, four.Digest()); err != nil || st != machinecred.Next {
		t.Fatal(st, err)
	}

	if r := row(t, s, b.ID); r.Credential.Generation != 3 || r.Credential.StagedSecret.IsZero() ||
		!r.CredentialStagedAt.Equal(Base) || !r.StaleSecretSeenAt.Equal(Base) {
		t.Fatalf("%+v", r)
	}
}

func rotationsUnderWay(t *testing.T, f Fixture) { // R16, R20
	s := f.Open(t)
	defer s.Close()

	p := machine.Policy{ConfiguredInterval: 30 * time.Second} // machines are absent after 2 min of silence
	b := newBox(t, s, Owner)
	b.send(t, s, b.Secret, Base)

	want := func(when string, n store.RotationCounts) {
		t.Helper()
		if got := s.CountPendingRotations(p); got != n {
			t.Fatalf("%s: %+v, want %+v", when, got, n)
		}
	}

	ask := func(at time.Time, older time.Duration) time.Time {
		t.Helper()
		r, err := s.EditMachine(t.Context(), b.ID, store.MachineChange{By: Owner, At: at, Request: &machine.Request{Kind: "rotate", RotateIfOlderThan: older}})
		if err != nil {
			t.Fatal(err)
		}
		return r.PendingRequests.RotateRequestedAt
	}

	want("before", store.RotationCounts{})
	if at := ask(Base.Add(time.Hour), 2*time.Hour); !at.IsZero() {
		t.Fatal("a machine with a recent credential was asked to rotate")
	}

	asked := ask(Base.Add(time.Hour), time.Hour)
	if again := ask(Base.Add(2*time.Hour), time.Hour); asked.IsZero() || !again.Equal(asked) {
		t.Fatal("the second request was not merged into the first:", asked, again)
	}

	want("asked, then silent", store.RotationCounts{Requested: 1})
	b.send(t, s, b.Secret, Base.Add(time.Hour+time.Minute))
	want("asked a minute ago", store.RotationCounts{Requested: 1})
	b.send(t, s, b.Secret, Base.Add(time.Hour+3*time.Minute))
	want("keeps checking, but does not rotate", store.RotationCounts{Requested: 1, Stuck: 1})
	two := secret.New("fm_")

	did, err := s.StageRotation(t.Context(), store.CredentialRotation{
		Machine:         b.ID,
		Presented:       machine.Bearer(b.Secret.Digest()),
		NewGeneration:   2,
		NewSecretDigest: two.Digest(),
		At:              Base.Add(time.Hour + 3*time.Minute),
	})
	if err != nil || !did.Staged {
		t.Fatal(did, err)
	}

	want("staged", store.RotationCounts{Requested: 1, Staged: 1})
	b.send(t, s, b.Secret, Base.Add(time.Hour+6*time.Minute))
	want("keeps checking with the current generation", store.RotationCounts{Requested: 1, Staged: 1, Stuck: 1})
	b.Body.EchoedRequests.RotateRequestedAt = &asked
	b.send(t, s, two, Base.Add(time.Hour+7*time.Minute))
	want("used", store.RotationCounts{})

	// Even if the clock is set back, a new request must get a later timestamp than all answered requests.
	if at := ask(Base.Add(-time.Hour), 0); !at.After(Base.Add(time.Hour + 7*time.Minute)) {
		t.Fatal("the new request's timestamp is not later than the earlier ones:", at)
	}

	b.Body.EchoedRequests.RotateRequestedAt = nil
	if _, err := s.EditMachine(t.Context(), b.ID, store.MachineChange{By: Owner, At: Base, Delete: true}); err != nil {
		t.Fatal(err)
	}

	want("deleted", store.RotationCounts{})
	// If the clock was set back, a credential's issue time can be in the future. Such a credential counts as old
	// enough for RotateIfOlderThan, so its machine is asked to rotate.
	c := newBox(t, s, Owner)
	c.send(t, s, c.Secret, Base)

	r, err := s.EditMachine(t.Context(), c.ID, store.MachineChange{By: Owner, At: Base.Add(-time.Hour),
		Request: &machine.Request{Kind: "rotate", RotateIfOlderThan: time.Hour}})
	if err != nil || r.PendingRequests.RotateRequestedAt.IsZero() {
		t.Fatal("after the clock was set back, the machine was not asked to rotate:", r, err)
	}
}

// askedAtOnce sends many concurrent rotation requests with different timestamps. The store must merge them into
// one request, which a single answer clears.
func askedAtOnce(t *testing.T, f Fixture) { // R16
	s := f.Open(t)
	defer s.Close()

	b := newBox(t, s, Owner)
	b.send(t, s, b.Secret, Base)
	const many = 32
	got := make([]time.Time, many)

	var all sync.WaitGroup
	for i := range many {
		all.Go(func() {
			r, err := s.EditMachine(t.Context(), b.ID, store.MachineChange{By: Owner, At: Base.Add(time.Duration(i+1) * time.Second),
				Request: &machine.Request{Kind: "rotate"}})
			if err != nil {
				t.Error(err)
				return
			}
			got[i] = r.PendingRequests.RotateRequestedAt
		})
	}

	all.Wait()
	for _, at := range got {
		if at.IsZero() || !at.Equal(got[0]) {
			t.Fatal("the requests were not merged:", got)
		}
	}

	b.Body.EchoedRequests.RotateRequestedAt = &got[0]
	if out := b.send(t, s, b.Secret, Base.Add(time.Hour)); !out.PendingRequests.RotateRequestedAt.IsZero() {
		t.Fatal("a request is still open after the answer:", out.PendingRequests)
	}
}

func requests(t *testing.T, f Fixture) { // R16
	s := f.Open(t)
	defer s.Close()

	b := newBox(t, s, Owner)
	b.send(t, s, b.Secret, Base)
	ask := func(kind string, at time.Time) {
		t.Helper()
		if _, err := s.EditMachine(t.Context(), b.ID, store.MachineChange{By: Owner, At: at, Request: &machine.Request{Kind: kind}}); err != nil {
			t.Fatal(err)
		}
	}

	ask("logs", Base)
	ask("logs", Base.Add(time.Second)) // this request is merged into the first one
	out := b.send(t, s, b.Secret, Base)
	if !out.PendingRequests.LogsRequestedAt.Equal(Base) || !out.PendingRequests.RotateRequestedAt.IsZero() {
		t.Fatal(out.PendingRequests)
	}

	wrong := Base.Add(-time.Second)
	b.Body.EchoedRequests.LogsRequestedAt = &wrong
	if out = b.send(t, s, b.Secret, Base); !out.PendingRequests.LogsRequestedAt.Equal(Base) {
		t.Fatal("an answer with the wrong timestamp cleared the request")
	}

	right := Base
	b.Body.EchoedRequests.LogsRequestedAt = &right
	if out = b.send(t, s, b.Secret, Base); !out.PendingRequests.LogsRequestedAt.IsZero() {
		t.Fatal(out.PendingRequests)
	}

	ask("logs", Base.Add(time.Minute))
	if out = b.send(t, s, b.Secret, Base); out.PendingRequests.LogsRequestedAt.IsZero() {
		t.Fatal("a newer request was cleared by an older answer")
	}
}
