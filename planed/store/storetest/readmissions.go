package storetest

import (
	"errors"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// readmissionQueue floods the queue from the image's own network, and with the image's own installation.
func readmissionQueue(t *testing.T, f Fixture) { // R57
	s := f.Open(t)
	ask := func(r enroll.Request) {
		r.PollSecretDigest = secret.New("").Digest()
		r.ExpiresAt = r.RequestedAt.Add(time.Minute)
		if err := s.AddEnrollmentRequest(t.Context(), r.PollSecretDigest, r); err != nil {
			t.Error(err)
		}
	}

	image := secret.New("").Digest()
	later := Base.Add(time.Second)
	again := &wire.Readmission{MachineID: wire.NewMachineID()}
	ask(enroll.Request{InstallationDigest: image, SealedImageRequest: []byte("sealed"), RequestedAt: Base})
	ask(enroll.Request{InstallationDigest: image, Readmission: again, RequestedAt: later})

	const senders = 128
	var flood sync.WaitGroup
	for range senders {
		flood.Go(func() {
			for range enroll.MaxPending / senders {
				ask(enroll.Request{InstallationDigest: secret.New("").Digest(), Readmission: again, RequestedAt: later})
			}
		})
	}
	flood.Wait()

	if got, err := s.PendingImageRequests(t.Context(), later); err != nil || len(got) != 1 {
		t.Errorf("got %d requests of images and %v, want 1", len(got), err)
	}
	got, err := s.PendingReadmissions(t.Context(), later)
	if err != nil || len(got) > enroll.MaxPending || len(got) < enroll.MaxPending/2 || got[0].MachineID != again.MachineID {
		t.Errorf("got %d requests for readmission and %v, want nearly %d", len(got), err, enroll.MaxPending)
	}
	if got, err := s.PendingReadmissions(t.Context(), later.Add(time.Minute)); err != nil || len(got) > 0 {
		t.Errorf("got %d expired requests and %v", len(got), err)
	}
}

func recreation(t *testing.T, f Fixture) { // R57
	s := f.Open(t)
	ctx := t.Context()
	operator := machine.Requester{AuditActor: "person:ops", Person: "ops", IsOperator: true}
	fresh := func() secret.Digest { return secret.New("").Digest() }
	admit := func(expires time.Time) *machine.Row {
		did, err := s.Admit(ctx, machine.Admission{By: Member, Installation: fresh(), CredentialDigest: fresh(), AdvanceExpiresAt: expires}, Base)
		if err != nil {
			t.Fatal(err)
		}
		return did.Row
	}

	joined := admit(time.Time{})
	unused := admit(Base.Add(time.Hour))
	deleted := admit(Base.Add(time.Hour))
	if _, err := s.EditMachine(ctx, deleted.ID, store.MachineChange{By: Member, At: Base, Delete: true}); err != nil {
		t.Fatal(err)
	}

	is := func(want error) func(error) bool { return func(err error) bool { return errors.Is(err, want) } }
	isGone := func(err error) bool { return errors.As(err, new(*store.MachineDeletedError)) }
	for _, c := range []struct {
		name         string
		by           machine.Requester
		id           string
		installation secret.Digest
		want         func(error) bool
	}{
		{"member", Member, wire.NewMachineID(), fresh(), is(machine.ErrNotYours)},
		{"member who owns the admission", Member, unused.ID, fresh(), is(machine.ErrNotYours)},
		{"tombstone", operator, deleted.ID, fresh(), isGone},
		{"joined ID", operator, joined.ID, fresh(), is(machine.ErrAlreadyJoined)},
		{"joined ID with its installation", operator, joined.ID, joined.InstallationDigest, is(machine.ErrAlreadyJoined)},
		{"another machine's installation", operator, wire.NewMachineID(), joined.InstallationDigest, is(machine.ErrOtherRecord)},
		{"forgotten", operator, wire.NewMachineID(), fresh(), is(nil)},
		{"unused admission", operator, unused.ID, fresh(), is(nil)},
		{"spent admission", operator, unused.ID, fresh(), is(machine.ErrAlreadyJoined)},
	} {
		credential := fresh()
		_, err := s.Admit(ctx, machine.Admission{By: c.by, Installation: c.installation, CredentialDigest: credential, Name: "kiosk",
			Labels: map[string]string{"site": "north"}, FormerIdentity: &machine.FormerIdentity{ID: c.id, CredentialGeneration: 5}}, Base)
		if !c.want(err) {
			t.Errorf("%s: got %v", c.name, err)
		}

		got, lookErr := s.FindAdmittedMachine(ctx, c.installation, credential)
		if isAdmitted := got.Machine == c.id && got.CredentialGeneration == 5 && got.MachineName == "kiosk"; lookErr != nil || isAdmitted != (err == nil) {
			t.Errorf("%s: after %v, the credential belongs to %+v (%v)", c.name, err, got, lookErr)
		}
	}

	r, err := s.Machine(ctx, unused.ID)
	if err != nil || r.AdvanceAdmission.IsUnused() ||
		r.Credential.ClassifySecret(unused.Credential.CurrentSecret) != machinecred.Unknown || r.Labels["site"] != "north" {
		t.Errorf("want the admission spent, got %+v, %v", r, err)
	}
	if problems, err := s.Verify(ctx); err != nil || len(problems) > 0 {
		t.Errorf("the store is inconsistent: %v, %v", problems, err)
	}
}
