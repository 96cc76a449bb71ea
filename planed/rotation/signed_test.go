package rotation

import (
	"crypto/sha256"
	"errors"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func says(version int64, value string) SignedValue {
	return SignedValue{SignedStatement{"statement of " + value, "signature " + formatInt(version)}, VersionDigest{version, secret.Digest(sha256.Sum256([]byte(value)))}}
}

// begun is a rotation of signed material from A to B in the given step.
func begun(t *testing.T, step string) State {
	t.Helper()
	s := State{Kind: wire.MaterialURL}
	a, b := says(1, "A"), says(2, "B")
	if _, err := s.AdoptLocalValues(a.VersionDigest, nil, t0); err != nil {
		t.Fatal(err)
	}

	if _, err := s.Start(StartRequest{By: "person:dana", SignedNewValue: &b}, t0); err != nil {
		t.Fatal(err)
	}
	if !s.TargetStatement().IsZero() {
		t.Fatal("machines are told in step widen")
	}
	if err := s.RecordNewDigest(b.VersionDigest); err != nil {
		t.Fatal(err)
	}

	s.Run.Step = step
	return s
}

func TestStatementStartsOneRotation(t *testing.T) { // R26
	a, b, c := says(1, "A"), says(2, "B"), says(3, "C")
	s := State{Kind: wire.MaterialURL}
	if _, err := s.AdoptLocalValues(a.VersionDigest, nil, t0); err != nil {
		t.Fatal(err)
	}

	var version *VersionError
	if _, err := s.Start(StartRequest{SignedNewValue: &c}, t0); !errors.As(err, &version) || version.Next != 2 {
		t.Fatalf("Start: got %v, want a version error that names 2 as the next", err)
	}

	s = begun(t, wire.StepRoll)
	if s.TargetStatement() != b.SignedStatement || s.TargetVersion() != 2 || s.RetiringVersion() != 1 {
		t.Fatalf("begun(wire.StepRoll): got %+v, want the signed statement, moving from 1 to 2", s.Run)
	}

	again := b
	again.SignedStatement.Signature = "another person's"
	if ev, err := s.Start(StartRequest{SignedNewValue: &again}, t0); err != nil || len(ev) != 0 {
		t.Fatal("the same value joins", ev, err)
	}

	if _, err := s.Start(StartRequest{SignedNewValue: &c}, t0); !errors.Is(err, ErrOtherRunning) {
		t.Fatalf("Start: got %v, want ErrOtherRunning", err)
	}
}

// An abort gives the previous value a new version number, because machines never accept a lower number. Machines that
// never changed to the new value already have the right value.
func TestAbortNeedsSignatureOnceMachinesMayHaveNewValue(t *testing.T) { // R26
	s := begun(t, wire.StepRoll)
	if _, err := s.Abort("person:dana", nil, t0); !errors.Is(err, ErrUnsigned) {
		t.Fatalf(`Abort("person:dana", nil, t0): got %v, want ErrUnsigned`, err)
	}

	for _, wrong := range []SignedValue{says(2, "A"), says(4, "A"), says(1, "A")} {
		var version *VersionError
		if _, err := s.Abort("person:dana", &wrong, t0); !errors.As(err, &version) {
			t.Fatalf(`Abort("person:dana", &wrong, t0): got wrong.Version %v, error %v; want a version error`, wrong.Version, err)
		}
	}

	elsewhere := says(3, "C")
	if _, err := s.Abort("person:dana", &elsewhere, t0); !errors.Is(err, ErrOtherRunning) {
		t.Fatalf("Abort: got %v, want ErrOtherRunning", err)
	}

	back := says(3, "A")
	if _, err := s.Abort("person:dana", &back, t0); err != nil {
		t.Fatal(err)
	}
	if s.TargetVersion() != 3 || s.RetiringVersion() != 2 || s.TargetStatement() != back.SignedStatement || !s.HasTargetValue(3) || !s.HasTargetValue(1) || !s.HasTargetValue(0) || s.HasTargetValue(2) {
		t.Fatalf("after the abort: got %+v, want a signed move from 2 to 3, with only version 2 left to move", s.Run)
	}
	if !s.Accepts(3, back.Digest) || !s.Accepts(2, says(2, "B").Digest) {
		t.Fatal("both values must be accepted while machines go back")
	}

	s.Run.Step = wire.StepNarrow
	if !s.Accepts(3, back.Digest) || s.Accepts(2, says(2, "B").Digest) {
		t.Fatal("narrowing must refuse only the aborted value")
	}

	s.Advance(Facts{AllProvedRefusal: true}, t0)
	s.Advance(Facts{AllErasedOldValue: true}, t0)
	if s.Running() || s.CurrentVersion != 3 || s.CurrentStatement != back.SignedStatement || s.HighestVersion != 3 || s.Run.Outcome != wire.RotationAborted {
		t.Fatalf("after the abort: got %+v, Run %+v; want an aborted rotation at signed version 3", s, s.Run)
	}

	// Machines that slept during the whole rotation can still fetch the last
	// statement.
	if s.TargetStatement() != back.SignedStatement {
		t.Fatal("the statement is no longer available")
	}
}

func TestAbortNeedsNoSignatureBeforeRoll(t *testing.T) { // R26
	s := begun(t, wire.StepWiden)
	if _, err := s.Abort("person:dana", nil, t0); err != nil || s.TargetVersion() != 1 || s.Run.Step != wire.StepNarrow || !s.TargetStatement().IsZero() {
		t.Fatalf(`Abort("person:dana", nil, t0): got Run %+v, error %v; want narrowing to version 1 without a statement`, s.Run, err)
	}
}
