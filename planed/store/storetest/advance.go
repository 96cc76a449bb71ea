package storetest

import (
	"errors"
	"testing"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// admitInAdvance admits a machine for one hour. The secret of the result is that of the admission file.
func admitInAdvance(t *testing.T, s store.Store) *Box {
	t.Helper()
	b := &Box{Secret: secret.New("fm_"), Instance: "a", Body: Running()}
	a, err := s.Admit(t.Context(), machine.Admission{By: Owner, Installation: secret.New("").Digest(), CredentialDigest: b.Secret.Digest(),
		AdvanceExpiresAt: Base.Add(time.Hour)}, Base)
	if err != nil {
		t.Fatal(err)
	}
	b.ID = a.Row.ID
	return b
}

// joiner is an installation that has an admission file.
type joiner struct {
	installation, own secret.Text
	address           string
}

func newJoiner(address string) joiner { return joiner{secret.New(""), secret.New("fm_"), address} }

func (j joiner) try(t *testing.T, s store.Store, b *Box, at time.Time) (machine.RotationOutcome, error) {
	return s.StageRotation(t.Context(), store.CredentialRotation{Machine: b.ID, Presented: machine.Bearer(b.Secret.Digest()),
		NewGeneration: 2, NewSecretDigest: j.own.Digest(), At: at,
		Join: &machine.JoinRequest{Installation: j.installation.Digest(), SealedAudienceKey: []byte(j.address)}})
}

func (j joiner) join(t *testing.T, s store.Store, b *Box, at time.Time, want machinecred.Validity) {
	t.Helper()
	did, err := j.try(t, s, b, at)
	if err != nil || did.PresentedValidity != want || did.Joined != (want == machinecred.Current) {
		t.Fatalf("got %+v, %v; want the standing %v", did, err, want)
	}
}

func admissionWorksOnce(t *testing.T, f Fixture) { // R7
	s := f.Open(t)
	b := admitInAdvance(t, s)
	first, second := newJoiner("first"), newJoiner("second")
	first.join(t, s, b, Base, machinecred.Current)
	second.join(t, s, b, Base, machinecred.Current)
	second.join(t, s, b, Base, machinecred.Current) // the answer was lost
	f.Crash(t, s)

	s = f.Open(t)
	defer s.Close()

	if sealed := row(t, s, b.ID).SealedAudienceKey(); sealed != nil {
		t.Errorf("the address %q is available before the first check", sealed)
	}

	for name, refused := range map[string]secret.Text{"the file": b.Secret, "the replaced installation": first.own} {
		if out := b.send(t, s, refused, Base); out.Validity != machinecred.Unknown {
			t.Errorf("a check with the secret of %s: %+v", name, out)
		}
	}

	if out := b.send(t, s, second.own, Base); out.Validity != machinecred.Next {
		t.Fatalf("%+v", out)
	}

	first.join(t, s, b, Base, machinecred.Behind)
	b.Instance = "b" // a new run of the agent takes the check-in to the row
	if out := b.send(t, s, second.own, Base.Add(2*time.Hour)); out.Validity != machinecred.Current {
		t.Fatalf("a used admission has expired: %+v", out)
	}

	if sealed := row(t, s, b.ID).SealedAudienceKey(); string(sealed) != "second" {
		t.Errorf("the address is %q", sealed)
	}

	// The record belongs to the installation that has joined.
	again, err := s.Admit(t.Context(), machine.Admission{By: Owner, Installation: second.installation.Digest(),
		CredentialDigest: secret.New("").Digest()}, Base)
	if err != nil || again.Outcome != machinecred.AdmitInUse || again.Row.ID != b.ID {
		t.Fatalf("%+v, %v", again, err)
	}
	if _, err := second.try(t, s, admitInAdvance(t, s), Base); !errors.Is(err, machine.ErrOtherRecord) {
		t.Errorf("one installation has joined twice: %v", err)
	}
	if problems, err := s.Verify(t.Context()); err != nil || len(problems) > 0 {
		t.Error(problems, err)
	}
}

func admissionExpires(t *testing.T, f Fixture) { // R7
	s := f.Open(t)
	defer s.Close()

	b := admitInAdvance(t, s)
	j := newJoiner("address")
	j.join(t, s, b, Base, machinecred.Current)
	end := Base.Add(time.Hour)
	j.join(t, s, b, end, machinecred.Unknown)

	for _, sec := range []secret.Text{b.Secret, j.own} {
		if out := b.send(t, s, sec, end); out.Validity != machinecred.Unknown {
			t.Errorf("a check after the expiry: %+v", out)
		}
		validity, err := s.AuthenticateFetch(t.Context(), b.ID, machine.Bearer(sec.Digest()), end, 0)
		if err != nil || validity != machinecred.Unknown {
			t.Errorf("a request for material after the expiry: %v, %v", validity, err)
		}
	}

	if _, err := s.EditMachine(t.Context(), b.ID, store.MachineChange{By: Owner, At: end, Delete: true}); err != nil {
		t.Fatal(err)
	}
	j.join(t, s, b, end, machinecred.Revoked)
}
