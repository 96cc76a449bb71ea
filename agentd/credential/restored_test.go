package credential

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestRestoredPlaneStaysPreviousUntilItsOriginalLimit(t *testing.T) { // R26
	dana := signer(t)
	backedUp, lost, third := rootPEM(t, true), rootPEM(t, true), rootPEM(t, true)
	for _, c := range []struct {
		name         string
		from         statementSource
		next         string
		wantPrevious string
		staysTrusted bool // 31 days after the lost rotation
	}{
		{"a repeat after a restore", previousPlane, third, backedUp, false},
		{"an abort", previousPlane, backedUp, lost, true},
		{"an ordinary rotation", currentPlane, third, lost, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, d := movable(t, dana)
				rotate := func(version int64, roots string, from statementSource) {
					plane := statements{wire.MaterialTrust: signed(t, dana, wire.NamespaceMaterial, trusting(version, roots, urlA))}
					if moved, err := s.applyStatementFrom(t.Context(), plane, works, from); !moved {
						t.Fatalf("version %d was not applied: %v", version, err)
					}
				}

				rotate(2, backedUp, currentPlane)
				rotate(3, lost, currentPlane)
				time.Sleep(10 * 24 * time.Hour)
				rotate(4, c.next, c.from)
				time.Sleep(21 * 24 * time.Hour)

				for _, s := range []*Store{s, Open(d)} {
					if s.PreviousPlane().RootsPEM != c.wantPrevious || s.TrustsPreviousPlane() != c.staysTrusted {
						t.Errorf("got the wanted previous root: %t, and trust in it: %t", s.PreviousPlane().RootsPEM == c.wantPrevious, s.TrustsPreviousPlane())
					}
				}
			})
		})
	}
}
