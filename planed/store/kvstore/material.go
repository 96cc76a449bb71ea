package kvstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

// rotationRecord is the stored form of a rotation.State.
type rotationRecord struct {
	Version int64         `json:"version"`
	Digest  hexDigest     `json:"digest,omitzero"`
	Second  int64         `json:"second,omitempty"`
	SDigest hexDigest     `json:"second_digest,omitzero"`
	High    int64         `json:"high"`
	Run     *runRecord    `json:"run,omitempty"`
	Signed  signed        `json:"signed,omitzero"`
	Undone  *undoneRecord `json:"undone,omitempty"`
}

// undoneRecord is the stored form of a rotation.Undone.
type undoneRecord struct {
	High    int64       `json:"high"`
	Live    []int64     `json:"live,omitempty"`
	Retired []hexDigest `json:"retired,omitempty"`
	Redone  bool        `json:"redone,omitempty"`
}

// signed is the stored form of a rotation.SignedStatement.
type signed struct {
	Statement string `json:"statement"`
	Signature string `json:"signature"`
}

type runRecord struct {
	From       int64     `json:"from"`
	To         int64     `json:"to"`
	FromDigest hexDigest `json:"from_digest,omitzero"`
	ToDigest   hexDigest `json:"to_digest,omitzero"`
	Step       string    `json:"step"`
	Back       bool      `json:"back,omitempty"`
	Aborted    bool      `json:"aborted,omitempty"`
	Drill      bool      `json:"drill,omitempty"`
	Until      time.Time `json:"until,omitzero"`
	By         string    `json:"by"`
	StartedAt  time.Time `json:"started_at"`
	StepAt     time.Time `json:"step_at"`
	ProvedAt   time.Time `json:"proved_at,omitzero"`
	EndedAt    time.Time `json:"ended_at,omitzero"`
	Outcome    string    `json:"outcome,omitempty"`
	Leave      []string  `json:"leave,omitempty"`
	Missed     []string  `json:"missed,omitempty"`
	FromSigned signed    `json:"from_signed,omitzero"`
	ToSigned   signed    `json:"to_signed,omitzero"`
}

func encodeRotation(s *rotation.State) []byte {
	rec := rotationRecord{Version: s.Version, Digest: hexDigest(s.Digest), Second: s.SecondaryVersion, SDigest: hexDigest(s.SecondaryDigest), High: s.HighestVersion,
		Signed: signed(s.Signed)}
	if r := s.Run; r != nil {
		rec.Run = &runRecord{From: r.From, To: r.To, FromDigest: hexDigest(r.FromDigest), ToDigest: hexDigest(r.ToDigest), Step: r.Step,
			Back: r.RollingBack, Aborted: r.Aborted, Drill: r.Drill, Until: utc(r.DrillUntil), By: r.StartedBy, StartedAt: utc(r.StartedAt), StepAt: utc(r.StepStartedAt),
			ProvedAt: utc(r.ProvedAt), EndedAt: utc(r.EndedAt), Outcome: r.Outcome, Leave: r.Excluded, Missed: r.Stragglers,
			FromSigned: signed(r.FromSigned), ToSigned: signed(r.ToSigned)}
	}

	if u := s.Undone; u != nil {
		rec.Undone = &undoneRecord{High: u.HighestVersion, Live: u.ValidVersions, Redone: u.Redone}
		for _, d := range u.Retired {
			rec.Undone.Retired = append(rec.Undone.Retired, hexDigest(d))
		}
	}

	return mustJSON(rec)
}

// utc returns the time as records store it: in UTC and without a monotonic reading.
func utc(t time.Time) time.Time {
	if t.IsZero() {
		return time.Time{}
	}
	return t.UTC().Round(0)
}

func decodeRotation(kind string, b []byte) (rotation.State, error) {
	s := rotation.State{Kind: kind}
	if b == nil {
		return s, nil
	}

	var rec rotationRecord
	if err := json.Unmarshal(b, &rec); err != nil {
		return s, fmt.Errorf("cannot read the state of the %s rotation: %s", kind, err)
	}

	s.Version, s.Digest, s.HighestVersion = rec.Version, secret.Digest(rec.Digest), rec.High
	s.SecondaryVersion, s.SecondaryDigest, s.Signed = rec.Second, secret.Digest(rec.SDigest), rotation.SignedStatement(rec.Signed)
	if r := rec.Run; r != nil {
		s.Run = &rotation.Run{From: r.From, To: r.To, FromDigest: secret.Digest(r.FromDigest), ToDigest: secret.Digest(r.ToDigest), Step: r.Step,
			RollingBack: r.Back, Aborted: r.Aborted, Drill: r.Drill, DrillUntil: r.Until, StartedBy: r.By, StartedAt: r.StartedAt, StepStartedAt: r.StepAt,
			ProvedAt: r.ProvedAt, EndedAt: r.EndedAt, Outcome: r.Outcome, Excluded: r.Leave, Stragglers: r.Missed,
			FromSigned: rotation.SignedStatement(r.FromSigned), ToSigned: rotation.SignedStatement(r.ToSigned)}
	}

	if u := rec.Undone; u != nil {
		s.Undone = &rotation.Undone{HighestVersion: u.High, ValidVersions: u.Live, Redone: u.Redone}
		for _, d := range u.Retired {
			s.Undone.Retired = append(s.Undone.Retired, secret.Digest(d))
		}
	}

	return s, nil
}

// RotationState returns the rotation state for one kind of material.
func (s *Core) RotationState(ctx context.Context, kind string) (st rotation.State, err error) {
	err = s.backend.View(ctx, func(t Reader) error {
		st, err = decodeRotation(kind, t.Get(Rotations, []byte(kind)))
		return err
	})
	return st, err
}

// UpdateRotation changes the rotation state for one kind of material. It resets the use counts if a different version
// starts to retire.
func (s *Core) UpdateRotation(ctx context.Context, kind string, session secret.Digest, f func(*rotation.State) ([]audit.Event, error)) (rotation.State, error) {
	return updateWithResult(ctx, s, func(t *tx) (st rotation.State, err error) {
		if err := t.checkSessionValid(session); err != nil {
			return st, err
		}

		old := t.Get(Rotations, []byte(kind))
		if st, err = decodeRotation(kind, old); err != nil {
			return st, err
		}

		retiring, before := st.RetiringVersion(), st.Digest
		events, err := f(&st)
		if err != nil {
			return st, err
		}

		b := encodeRotation(&st)
		if string(b) == string(old) {
			return st, nil
		}

		t.Put(Rotations, []byte(kind), b)
		// The first gate token shuts older images out, as a later one does. The first URL and root replace nothing.
		if st.Digest != before && len(events) > 0 && (kind == wire.MaterialGate || !before.IsZero()) {
			t.Put(Replacements, []byte(kind), mustJSON(utc(events[0].At)))
		}

		if now := st.RetiringVersion(); now != retiring && now != 0 {
			if err := t.ResetUses(kind); err != nil {
				return st, err
			}
		}

		return st, t.Append(events...)
	})
}

// AuthenticateFetch verifies the credential of a machine that fetches material.
func (s *Core) AuthenticateFetch(ctx context.Context, id string, presented machine.PresentedCredential, now time.Time, minInterval time.Duration) (machinecred.Validity, error) {
	// Skip the transaction if the row would not change, that is, if the credential is wrong, or is current and
	// has been used before. Anybody can send a wrong credential, so it must not cost a transaction.
	if validity, done, err := s.authenticate(ctx, id, presented, now, minInterval); done || err != nil {
		return validity, err
	}
	return updateMachine(ctx, s, func(t *tx) (machinecred.Validity, error) {
		_, validity, err := s.useCredential(t, id, presented, now)
		return validity, err
	})
}

// useCredential verifies a machine's credential and records that it was used. It changes nothing else in the row. If the
// machine does not exist, the returned row is nil.
func (s *Core) useCredential(t *tx, id string, presented machine.PresentedCredential, now time.Time) (*machine.Row, machinecred.Validity, error) {
	r, err := t.Machine(id)
	if errors.Is(err, store.ErrNotFound) {
		return nil, presented.Validity(&machinecred.UnknownRow), nil
	}
	if err != nil {
		return nil, machinecred.Unknown, err
	}

	validity, events, changed := r.RecordUse(presented, now)
	if !changed {
		return r, validity, nil
	}

	t.PutMachine(r)
	return r, validity, t.Append(events...)
}

// authenticate verifies a machine's credential, and charges one read to the machine's rate limit. If done is
// true, no transaction is needed: the credential was refused, or its use does not change the row.
func (s *Core) authenticate(
	ctx context.Context, id string, presented machine.PresentedCredential, now time.Time, minInterval time.Duration,
) (validity machinecred.Validity, done bool, err error) {
	validity, err = s.preauthenticate(ctx, id, now, presented.Validity, func(h *Hot, validity machinecred.Validity) error {
		done = validity == machinecred.Current && h.Credential.EverAccepted
		return h.charge(machine.CostRead, validity, minInterval, now)
	})
	return validity, done || !isAccepted(validity), err
}

// AddToTally adds a group of machines to a rotation's tally. "moved" is true if the machines have the target version.
// "left" reports whether they are excluded from the rotation. AddToTally calls "left" only for machines that could
// delay the rotation.
func AddToTally(n *rotation.Tally, machines int, moved bool, u machine.RetiringUses, left func() bool) {
	n.Total += machines
	n.RetiringUses += u.Count
	excluded := (!moved || u.Count > 0) && left()
	switch {
	case moved:
		n.Moved += machines
	case excluded:
		n.Excluded += machines
	default:
		n.Behind += machines
	}

	if !excluded && u.LastAt.After(n.LastUseAt) {
		n.LastUseAt = u.LastAt
	}
}
