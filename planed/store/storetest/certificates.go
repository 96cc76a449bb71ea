package storetest

import (
	"errors"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// credentialKinds tests switching a machine to mutual TLS and back. Each switch is durable before the store
// returns. After a crash between the request for a certificate and its first use, the bearer secret still
// works.
func credentialKinds(t *testing.T, fx Fixture) { // R23, R27
	ctx := t.Context()
	s := fx.Open(t)
	a, err := s.Admit(ctx, machine.Admission{By: Owner, Installation: secret.New("").Digest(),
		CredentialDigest: secret.FromString("fm_1").Digest(), Name: "box"}, Base)
	if err != nil {
		t.Fatal(err)
	}

	id, one, two := a.Row.ID, secret.FromString("fm_1").Digest(), secret.FromString("fm_2").Digest()
	key, thiefs := secret.FromString("key").Digest(), secret.FromString("thief's").Digest()
	seq := uint64(0)

	checkIn := func(by machine.PresentedCredential) machinecred.Validity {
		t.Helper()
		seq++
		did, err := s.CheckIn(ctx, store.CheckIn{
			Machine:   id,
			Presented: by, Header: wire.CheckInHeader{AgentRunID: "i", Seq: seq}, At: Base.Add(time.Minute),
			DecodeBody: func() (*wire.CheckBody, error) {
				return &wire.CheckBody{Lifecycle: wire.Lifecycle{State: wire.ReportedRunning}}, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}

		return did.Validity
	}

	certify := func(bearer, presented, key secret.Digest) machinecred.Validity {
		t.Helper()
		did, err := s.AuthorizeCertificate(ctx, store.Certification{
			Machine:      id,
			BearerDigest: bearer, ClientCertKeyDigest: presented, NewKeyDigest: key,
			CertExpiresAt: Base.Add(8 * time.Hour), At: Base,
		})
		if err != nil && !errors.Is(err, machinecred.ErrSuperseded) {
			t.Fatal(err)
		}
		return did.PresentedValidity
	}

	ask := func(r machinecred.Kind) {
		t.Helper()
		if _, err := s.EditMachine(ctx, id, store.MachineChange{By: Owner, At: Base,
			Request: &machine.Request{Kind: "rotate", TargetCredentialKind: r}}); err != nil {
			t.Fatal(err)
		}
	}

	crash := func() {
		fx.Crash(t, s)
		s = fx.Open(t)
	}

	is := func(what string, got, want machinecred.Validity) {
		t.Helper()
		if got != want {
			t.Errorf("%s: standing %d, want %d", what, got, want)
		}
	}
	cert := machine.PresentedCredential{Digest: key, IsCertKey: true}

	is("the bearer", checkIn(machine.Bearer(one)), machinecred.Current)
	is("a first key that no person asked for", certify(one, secret.Digest{}, key), machinecred.Barred)
	is("an unknown machine", func() machinecred.Validity {
		did, err := s.AuthorizeCertificate(ctx, store.Certification{Machine: "m_aaaaaaaaaaaaaaaaaaaaaaaaaa",
			BearerDigest: one, NewKeyDigest: key})
		if err != nil {
			t.Fatal(err)
		}
		return did.PresentedValidity
	}(), machinecred.Unknown)

	ask(machinecred.MutualTLS)
	is("the first key", certify(one, secret.Digest{}, key), machinecred.Current)
	crash()
	is("the bearer secret, before the key is used", checkIn(machine.Bearer(one)), machinecred.Current)
	if n, err := s.CertificateLifetimes(Base, nil); err != nil || n.Machines != 0 {
		t.Errorf("%d machines use certificates, want 0", n.Machines)
	}

	is("the key's first use", checkIn(cert), machinecred.Next)
	crash()
	is("the key", checkIn(cert), machinecred.Current)
	is("the bearer", checkIn(machine.Bearer(one)), machinecred.Barred)
	is("a renewal", certify(one, secret.Digest{}, key), machinecred.Current)
	is("a thief's key", certify(one, secret.Digest{}, thiefs), machinecred.Barred)
	if n, err := s.CertificateLifetimes(Base, []time.Duration{time.Hour, 9 * time.Hour}); err != nil ||
		n.Machines != 1 || n.CumulativeCounts[0] != 0 || n.CumulativeCounts[1] != 1 || n.TotalSecondsLeft != 8*3600 {
		t.Errorf("%+v", n)
	}

	m, err := s.Machine(ctx, id)
	if err != nil || m.BarredBearerSeenAt.IsZero() || !m.CertExpiresAt.Equal(Base.Add(8*time.Hour)) {
		t.Errorf("%+v %v", m, err)
	}

	if did, err := s.StageRotation(ctx, store.CredentialRotation{
		Machine:         id,
		Presented:       machine.Bearer(one),
		NewGeneration:   2,
		NewSecretDigest: two,
		At:              Base,
	}); err != nil || did.PresentedValidity != machinecred.Barred {
		t.Error(did, err)
	}

	if did, err := s.StageRotation(ctx, store.CredentialRotation{Machine: id, Presented: cert,
		NewGeneration: 2, NewSecretDigest: two, At: Base}); err != nil || !did.Staged {
		t.Error(did, err)
	}

	is("the next bearer secret, before a switch to bearer is requested", checkIn(machine.Bearer(two)), machinecred.Barred)
	ask(machinecred.Bearer)
	is("the key, before the next generation is used", checkIn(cert), machinecred.Current)
	is("the old generation", checkIn(machine.Bearer(one)), machinecred.Barred)
	is("the next generation", checkIn(machine.Bearer(two)), machinecred.Next)
	crash()
	is("the next generation", checkIn(machine.Bearer(two)), machinecred.Current)
	is("the old key", checkIn(cert), machinecred.Behind)
	if n, err := s.CertificateLifetimes(Base, nil); err != nil || n.Machines != 0 {
		t.Errorf("%d machines use certificates, want 0", n.Machines)
	}

	ask(machinecred.MutualTLS)
	if _, err := s.AuthorizeCertificate(ctx, store.Certification{
		Machine:      id,
		BearerDigest: two, NewKeyDigest: key, At: Base,
	}); !errors.Is(err, machinecred.ErrSuperseded) {
		t.Errorf("certifying the old key again: %v, want ErrSuperseded", err)
	}

	again := machine.PresentedCredential{Digest: thiefs, IsCertKey: true}
	is("another key", certify(two, secret.Digest{}, thiefs), machinecred.Current)
	is("the new key's first use", checkIn(again), machinecred.Next)
	if _, err := s.EditMachine(ctx, id, store.MachineChange{By: Owner, At: Base, Delete: true}); err != nil {
		t.Fatal(err)
	}

	crash()
	is("the key of a machine that was deleted", checkIn(again), machinecred.Revoked)
	is("its bearer", checkIn(machine.Bearer(two)), machinecred.Revoked)
	is("a certificate request from a deleted machine", certify(two, thiefs, thiefs), machinecred.Revoked)
	if problems, err := s.Verify(ctx); err != nil || len(problems) > 0 {
		t.Error(problems, err)
	}

	if err := s.Close(); err != nil {
		t.Error(err)
	}
}
