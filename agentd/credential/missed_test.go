package credential

import (
	"errors"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestRootsThatWereMissedAtThePreviousURLAreAccepted(t *testing.T) { // R26
	dana := signer(t)
	s, _ := movable(t, dana)
	c, _ := s.CredentialToPresent()

	plane := statements{wire.MaterialURL: signed(t, dana, wire.NamespaceMaterial, movedTo(2, urlB, urlA))}
	if moved, err := s.ApplyWantedStatement(t.Context(), plane, c, wants(wire.MaterialURL, 2), works); !moved {
		t.Fatalf("ApplyWantedStatement: got %v, want moved = true", err)
	}

	p, _ := s.PlaneAndGate()
	missed := signed(t, dana, wire.NamespaceMaterial, trusting(2, rootPEM(t, true), urlA))
	if _, err := s.verifiedConfigFrom(*p, missed); err != nil {
		t.Error("the roots that were signed before the move are refused:", err)
	}

	for name, st := range map[string]wire.MaterialStatement{
		"roots for another URL":            trusting(2, rootPEM(t, true), urlC),
		"system roots for another URL":     trusting(2, wire.SystemRoots, urlC),
		"a new URL for the previous plane": movedTo(3, urlC, urlA),
	} {
		if _, err := s.verifiedConfigFrom(*p, signed(t, dana, wire.NamespaceMaterial, st)); !errors.Is(err, errOtherPlane) {
			t.Errorf("%s: apply: got %v, want errOtherPlane", name, err)
		}
	}

	s.planeReplacedAt = time.Unix(0, 0).Add(-2 * clockSlack)
	if _, err := s.verifiedConfigFrom(*p, missed); !errors.Is(err, errOtherPlane) {
		t.Error("roots that were signed after the move:", err)
	}
}
