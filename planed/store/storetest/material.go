package storetest

import (
	"errors"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	engine "fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

func holding(target int64) func(int64) bool { return func(v int64) bool { return v == target } }

// gated sends a check that presents the given version of the gate token.
func gated(t *testing.T, s store.Store, b *Box, version int64, retiring bool, at time.Time) {
	t.Helper()
	b.Seq++
	did, err := s.CheckIn(t.Context(), store.CheckIn{Machine: b.ID,
		Presented:         machine.Bearer(b.Secret.Digest()),
		Header:            wire.CheckInHeader{AgentRunID: b.Instance, Seq: b.Seq},
		BodyDigest:        [16]byte{1},
		At:                at,
		GateTokenVersion:  version,
		GateTokenRetiring: retiring,
		DecodeBody:        func() (*wire.CheckBody, error) { return &b.Body, nil }})
	if err != nil || did.Validity != machinecred.Current {
		t.Fatal(did, err)
	}
}

func steer(t *testing.T, s store.Store, f func(*engine.State) ([]audit.Event, error)) engine.State {
	t.Helper()
	st, err := s.UpdateRotation(t.Context(), wire.MaterialGate, secret.Digest{}, f)
	if err != nil {
		t.Fatal(err)
	}
	return st
}

var (
	one = engine.VersionDigest{Version: 1, Digest: secret.New("fg_").Digest()}
	two = engine.VersionDigest{Version: 2, Digest: secret.New("fg_").Digest()}
)

// rollTo starts a rotation from version 1 to version 2 and advances it to the "roll" step.
func rollTo(t *testing.T, s store.Store) {
	t.Helper()
	steer(t, s, func(st *engine.State) ([]audit.Event, error) { return st.AdoptLocalValues(one, nil, Base) })
	steer(t, s, func(st *engine.State) ([]audit.Event, error) {
		return st.Start(engine.StartRequest{By: Owner.AuditActor}, Base)
	})
	steer(t, s, func(st *engine.State) ([]audit.Event, error) { return nil, st.RecordNewDigest(two) })
	steer(t, s, func(st *engine.State) ([]audit.Event, error) {
		ev, _ := st.Advance(engine.Facts{ReplicasAcceptBoth: true}, Base)
		return ev, nil
	})
}

// gateUses tests that, before CheckIn returns, the store has durably recorded which version of the gate token the
// machine presented. The use counts for the retiring version become durable only at the next flush, like check-in times.
func gateUses(t *testing.T, f Fixture) { // R26
	s := f.Open(t)
	moved, behind, deleted := newBox(t, s, Owner), newBox(t, s, Owner), newBox(t, s, Owner)
	for _, b := range []*Box{moved, behind, deleted} {
		gated(t, s, b, 1, false, Base.Add(time.Second))
	}

	rollTo(t, s)
	gated(t, s, moved, 1, true, Base.Add(2*time.Second))
	gated(t, s, moved, 2, false, Base.Add(3*time.Second))
	for i := range 3 {
		gated(t, s, behind, 1, true, Base.Add(time.Duration(4+i)*time.Second))
	}

	if _, err := s.EditMachine(t.Context(), deleted.ID, store.MachineChange{By: Owner, At: Base, Delete: true}); err != nil {
		t.Fatal(err)
	}

	s.RecordRetiringUseByPath(wire.MaterialGate, wire.PathEnroll, Base.Add(5*time.Second))
	s.RecordRetiringUseByPath(wire.MaterialGate, wire.PathEnroll, Base.Add(6*time.Second))
	s.RecordRetiringUse(wire.MaterialGate, behind.ID, Base.Add(7*time.Second))
	s.RecordRetiringUse(wire.MaterialGate, wire.NewMachineID(), Base) // unknown machine

	look := func(s store.Store) {
		t.Helper()
		got, err := s.TallyMachinesByVersion(t.Context(), wire.MaterialGate, holding(2), nil)
		if want := (engine.Tally{Total: 2, OnTargetVersion: 1, Behind: 1,
			RetiringUses: 5, LastRetiringUseAt: Base.Add(7 * time.Second)}); err != nil || got != want {
			t.Errorf("tally %+v, want %+v", got, want)
		}

		got, err = s.TallyMachinesByVersion(t.Context(), wire.MaterialGate, holding(2), []string{behind.ID})
		if want := (engine.Tally{Total: 2, OnTargetVersion: 1, Excluded: 1,
			RetiringUses: 5, LastRetiringUseAt: Base.Add(2 * time.Second)}); err != nil || got != want {
			t.Errorf("tally with an excluded machine %+v, want %+v", got, want)
		}

		if c, err := s.RetiringUsesByPath(t.Context(), wire.MaterialGate); err != nil || len(c) != 1 ||
			c[0] != (engine.RetiringPathUsage{Path: wire.PathEnroll, Uses: 2, LastUseAt: Base.Add(6 * time.Second)}) {
			t.Errorf("callers: %+v", c)
		}
		if names, err := s.MachinesBehind(t.Context(), wire.MaterialGate, holding(2), 10); err != nil || !slices.Equal(names, []string{behind.ID}) {
			t.Errorf("behind: %v, %v", names, err)
		}

		r, err := s.Machine(t.Context(), behind.ID)
		if err != nil || r.GateTokenVersion != 1 || r.RetiringGateUses != (machine.RetiringUses{Count: 4, LastAt: Base.Add(7 * time.Second)}) {
			t.Errorf("%+v, %v", r, err)
		}
	}

	look(s)
	if err := s.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}

	f.Crash(t, s)
	s = f.Open(t)
	look(s)

	// A crash loses the unflushed use counts, but keeps the version that the machine last presented.
	gated(t, s, behind, 2, false, Base.Add(8*time.Second))
	s.RecordRetiringUse(wire.MaterialGate, behind.ID, Base.Add(9*time.Second))
	f.Crash(t, s)

	s = f.Open(t)
	if r, err := s.Machine(t.Context(), behind.ID); err != nil || r.GateTokenVersion != 2 {
		t.Errorf("%+v, %v", r, err)
	}

	// Aborting changes which version is retiring, so the use count restarts at zero.
	steer(t, s, func(st *engine.State) ([]audit.Event, error) { return st.Abort(Owner.AuditActor, nil, Base) })
	if got, err := s.TallyMachinesByVersion(t.Context(), wire.MaterialGate, holding(1), nil); err != nil ||
		got.RetiringUses != 0 || got.Behind != 2 || !got.LastRetiringUseAt.IsZero() {
		t.Errorf("after the abort: %+v", got)
	}

	if c, err := s.RetiringUsesByPath(t.Context(), wire.MaterialGate); err != nil || len(c) != 0 {
		t.Errorf("after the abort: %+v", c)
	}

	s.RecordRetiringUse(wire.MaterialGate, behind.ID, Base)
	if got, err := s.TallyMachinesByVersion(t.Context(), wire.MaterialGate, holding(1), nil); err != nil ||
		got.RetiringUses != 1 || !got.LastRetiringUseAt.Equal(Base) {
		t.Errorf("after one new use: %+v, %v", got, err)
	}
	s.Close()
}

// steering tests that a rotation's new state and its audit events are stored atomically.
func steering(t *testing.T, f Fixture) { // R26
	s := f.Open(t)
	session := join(t, s, Owner.Person, wire.RoleOwner, "SHA256:x").Digest()
	rollTo(t, s)

	head, err := s.AuditHead(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	refuse := errors.New("no")
	if _, err := s.UpdateRotation(t.Context(), wire.MaterialGate, secret.Digest{}, func(st *engine.State) ([]audit.Event, error) {
		st.Run.Step = wire.StepNarrow
		return []audit.Event{{Action: "x"}}, refuse
	}); !errors.Is(err, refuse) {
		t.Fatal(err)
	}

	if _, err := s.UpdateRotation(t.Context(), wire.MaterialGate, secret.New("fs_").Digest(), func(st *engine.State) ([]audit.Event, error) {
		return st.Abort("person:gone", nil, Base)
	}); !errors.Is(err, store.ErrSessionEnded) {
		t.Fatal(err)
	}

	st, err := s.RotationState(t.Context(), wire.MaterialGate)
	if now, _ := s.AuditHead(t.Context()); err != nil || st.Run.Step != wire.StepRoll || now != head {
		t.Fatalf("%+v, %v", st.Run, err)
	}

	if _, err := s.UpdateRotation(t.Context(), wire.MaterialGate, session, func(st *engine.State) ([]audit.Event, error) {
		return st.Exclude(Owner.AuditActor, []string{wire.PathCheckIn}, Base)
	}); err != nil {
		t.Fatal(err)
	}

	f.Crash(t, s)
	s = f.Open(t)
	st, err = s.RotationState(t.Context(), wire.MaterialGate)
	if err != nil || !st.Running() || st.TargetVersion() != 2 || st.RetiringVersion() != 1 ||
		!st.IsExcluded(wire.PathCheckIn) || !st.Accepts(2, two.Digest) || st.Accepts(2, one.Digest) ||
		!st.Run.StartedAt.Equal(Base) || st.Run.StartedBy != Owner.AuditActor {
		t.Fatalf("%+v, %+v, %v", st, st.Run, err)
	}

	if other, err := s.RotationState(t.Context(), "url"); err != nil || other.Run != nil || other.Kind != "url" {
		t.Fatalf("%+v, %v", other, err)
	}
	s.Close()
}

// materialStandings tests that fetching material needs a valid credential, and that a staged credential becomes
// current on its first use.
func materialStandings(t *testing.T, f Fixture) { // R20, R26
	s := f.Open(t)
	b := newBox(t, s, Owner)
	next := secret.New("fm_")

	ask := func(id string, key secret.Text, want machinecred.Validity) {
		t.Helper()
		if got, err := s.AuthenticateFetch(t.Context(), id, machine.Bearer(key.Digest()), Base, 0); err != nil || got != want {
			t.Errorf("standing %v, %v, want %v", got, err, want)
		}
	}

	ask(b.ID, b.Secret, machinecred.Current) // the first use marks the credential as proven
	if r, err := s.Machine(t.Context(), b.ID); err != nil || !r.Credential.EverAccepted {
		t.Errorf("%+v, %v", r, err)
	}

	ask(b.ID, next, machinecred.Unknown)
	ask(wire.NewMachineID(), b.Secret, machinecred.Unknown)
	ask("m_", b.Secret, machinecred.Unknown)
	if _, err := s.StageRotation(t.Context(), store.CredentialRotation{
		Machine:         b.ID,
		Presented:       machine.Bearer(b.Secret.Digest()),
		NewGeneration:   2,
		NewSecretDigest: next.Digest(),
		At:              Base,
	}); err != nil {
		t.Fatal(err)
	}

	ask(b.ID, b.Secret, machinecred.Current)
	ask(b.ID, next, machinecred.Next)
	ask(b.ID, next, machinecred.Current)
	ask(b.ID, b.Secret, machinecred.Behind)
	f.Crash(t, s)
	s = f.Open(t)
	ask(b.ID, b.Secret, machinecred.Behind)
	if _, err := s.EditMachine(t.Context(), b.ID, store.MachineChange{By: Owner, At: Base, Delete: true}); err != nil {
		t.Fatal(err)
	}

	ask(b.ID, next, machinecred.Revoked)
	s.Close()
}
