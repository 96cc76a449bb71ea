package storetest

import (
	"errors"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	engine "fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

// joinTokens follows the token of an image through a gate token that is replaced by hand.
func joinTokens(t *testing.T, f Fixture) { // R26
	s := f.Open(t)
	token := secret.New(wire.JoinTokenPrefix).Digest()
	adopt := func(kind string, h engine.VersionDigest, at time.Time) error {
		_, err := s.UpdateRotation(t.Context(), kind, secret.Digest{}, func(st *engine.State) ([]audit.Event, error) { return st.AdoptLocalValues(h, nil, at) })
		return err
	}

	later := Base.Add(time.Hour)
	err := errors.Join(s.AddImageToken(t.Context(), token, "kiosk", "key", Member, Base),
		adopt(wire.MaterialURL, one, Base), adopt(wire.MaterialGate, one, Base), adopt(wire.MaterialGate, two, later))
	if err != nil {
		t.Fatal(err)
	}

	all, err := s.JoinTokens(t.Context(), later)
	if err != nil || len(all.Images) != 1 || len(all.MaterialReplacedAt) != 1 || !all.MaterialReplacedAt[wire.MaterialGate].Equal(later) {
		t.Errorf("got %+v and %v", all, err)
	}

	if _, err := s.MachineForJoinToken(t.Context(), token, later); err != nil {
		t.Error(err)
	}
	if err := s.RevokeImageToken(t.Context(), token, Member, later); err != nil {
		t.Error(err)
	}
	if _, err := s.MachineForJoinToken(t.Context(), token, later); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("after the end, got %v", err)
	}
}
