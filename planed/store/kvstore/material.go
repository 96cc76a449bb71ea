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
	Version          int64                 `json:"version"`
	Digest           hexDigest             `json:"digest,omitzero"`
	SecondaryVersion int64                 `json:"second,omitempty"`
	SecondaryDigest  hexDigest             `json:"second_digest,omitzero"`
	HighestVersion   int64                 `json:"high"`
	Run              *rotationRunRecord    `json:"run,omitempty"`
	SignedStatement  signedStatementRecord `json:"signed,omitzero"`
	UndoneByRestore  *undoneRotationRecord `json:"undone,omitempty"`
}

// undoneRotationRecord is the stored form of a rotation.UndoneRotations.
type undoneRotationRecord struct {
	HighestVersion int64       `json:"high"`
	LiveVersions   []int64     `json:"live,omitempty"`
	RetiredDigests []hexDigest `json:"retired,omitempty"`
	BeingRedone    bool        `json:"redone,omitempty"`
}

// signedStatementRecord is the stored form of a rotation.SignedStatement.
type signedStatementRecord struct {
	Statement string `json:"statement"`
	Signature string `json:"signature"`
}

type rotationRunRecord struct {
	FromVersion           int64                 `json:"from"`
	ToVersion             int64                 `json:"to"`
	FromDigest            hexDigest             `json:"from_digest,omitzero"`
	ToDigest              hexDigest             `json:"to_digest,omitzero"`
	Step                  string                `json:"step"`
	RollingBack           bool                  `json:"back,omitempty"`
	Aborted               bool                  `json:"aborted,omitempty"`
	IsDrill               bool                  `json:"drill,omitempty"`
	DrillUntil            time.Time             `json:"until,omitzero"`
	StartedBy             string                `json:"by"`
	StartedAt             time.Time             `json:"started_at"`
	StepStartedAt         time.Time             `json:"step_at"`
	RefusalProvedAt       time.Time             `json:"proved_at,omitzero"`
	EndedAt               time.Time             `json:"ended_at,omitzero"`
	Outcome               string                `json:"outcome,omitempty"`
	MachinesToLeaveBehind []string              `json:"leave,omitempty"`
	MachinesMissedByDrill []string              `json:"missed,omitempty"`
	FromSigned            signedStatementRecord `json:"from_signed,omitzero"`
	ToSigned              signedStatementRecord `json:"to_signed,omitzero"`
}

func encodeRotation(s *rotation.State) []byte {
	rec := rotationRecord{Version: s.CurrentVersion, Digest: hexDigest(s.Digest),
		SecondaryVersion: s.SecondaryVersion, SecondaryDigest: hexDigest(s.SecondaryDigest), HighestVersion: s.HighestVersion,
		SignedStatement: signedStatementRecord(s.CurrentStatement)}
	if r := s.Run; r != nil {
		rec.Run = &rotationRunRecord{FromVersion: r.FromVersion, ToVersion: r.ToVersion,
			FromDigest: hexDigest(r.FromDigest), ToDigest: hexDigest(r.ToDigest), Step: r.Step,
			RollingBack: r.RollingBack, Aborted: r.Aborted, IsDrill: r.Drill, DrillUntil: utc(r.DrillRollbackAt),
			StartedBy: r.StartedBy, StartedAt: utc(r.StartedAt), StepStartedAt: utc(r.StepStartedAt),
			RefusalProvedAt: utc(r.RefusalProvedAt), EndedAt: utc(r.EndedAt), Outcome: r.Outcome,
			MachinesToLeaveBehind: r.Excluded, MachinesMissedByDrill: r.DrillStragglers,
			FromSigned: signedStatementRecord(r.FromSigned), ToSigned: signedStatementRecord(r.ToSigned)}
	}

	if u := s.UndoneByRestore; u != nil {
		rec.UndoneByRestore = &undoneRotationRecord{HighestVersion: u.HighestVersion, LiveVersions: u.ValidVersions, BeingRedone: u.RedoStarted}
		for _, d := range u.RetiredDigests {
			rec.UndoneByRestore.RetiredDigests = append(rec.UndoneByRestore.RetiredDigests, hexDigest(d))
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

	s.CurrentVersion, s.Digest, s.HighestVersion = rec.Version, secret.Digest(rec.Digest), rec.HighestVersion
	s.SecondaryVersion, s.SecondaryDigest = rec.SecondaryVersion, secret.Digest(rec.SecondaryDigest)
	s.CurrentStatement = rotation.SignedStatement(rec.SignedStatement)
	if r := rec.Run; r != nil {
		s.Run = &rotation.Run{FromVersion: r.FromVersion, ToVersion: r.ToVersion,
			FromDigest: secret.Digest(r.FromDigest), ToDigest: secret.Digest(r.ToDigest), Step: r.Step,
			RollingBack: r.RollingBack, Aborted: r.Aborted, Drill: r.IsDrill, DrillRollbackAt: r.DrillUntil,
			StartedBy: r.StartedBy, StartedAt: r.StartedAt, StepStartedAt: r.StepStartedAt,
			RefusalProvedAt: r.RefusalProvedAt, EndedAt: r.EndedAt, Outcome: r.Outcome,
			Excluded: r.MachinesToLeaveBehind, DrillStragglers: r.MachinesMissedByDrill,
			FromSigned: rotation.SignedStatement(r.FromSigned), ToSigned: rotation.SignedStatement(r.ToSigned)}
	}

	if u := rec.UndoneByRestore; u != nil {
		s.UndoneByRestore = &rotation.UndoneRotations{HighestVersion: u.HighestVersion, ValidVersions: u.LiveVersions, RedoStarted: u.BeingRedone}
		for _, d := range u.RetiredDigests {
			s.UndoneByRestore.RetiredDigests = append(s.UndoneByRestore.RetiredDigests, secret.Digest(d))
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
		replacesSomething := kind == wire.MaterialGate || !before.IsZero()
		if st.Digest != before && len(events) > 0 && replacesSomething {
			t.Put(Replacements, []byte(kind), mustJSON(utc(events[0].At)))
		}

		if now := st.RetiringVersion(); now != retiring && now != 0 {
			if err := t.ResetRetiringUses(kind); err != nil {
				return st, err
			}
		}

		return st, t.AppendAudit(events...)
	})
}

// AuthenticateFetch verifies the credential of a machine that fetches material.
func (s *Core) AuthenticateFetch(
	ctx context.Context, id string, presented machine.PresentedCredential, now time.Time, minInterval time.Duration,
) (machinecred.Validity, error) {
	// Skip the transaction if the row would not change, that is, if the credential is wrong, or is current and
	// has been used before. Anybody can send a wrong credential, so it must not cost a transaction.
	if validity, done, err := s.authenticateAndChargeRead(ctx, id, presented, now, minInterval); done || err != nil {
		return validity, err
	}
	return updateMachineWithResult(ctx, s, func(t *tx) (machinecred.Validity, error) {
		_, validity, err := s.verifyAndRecordUse(t, id, presented, now)
		return validity, err
	})
}

// verifyAndRecordUse verifies a machine's credential and records that it was used. It changes nothing else in the row. If the
// machine does not exist, the returned row is nil.
func (s *Core) verifyAndRecordUse(t *tx, id string, presented machine.PresentedCredential, now time.Time) (*machine.Row, machinecred.Validity, error) {
	r, err := t.Machine(id)
	if errors.Is(err, store.ErrNotFound) {
		return nil, presented.Validity(&machinecred.UnknownRow), nil
	}
	if err != nil {
		return nil, machinecred.Unknown, err
	}

	validity, events, changed := r.RecordCredentialUse(presented, now)
	if !changed {
		return r, validity, nil
	}

	t.PutMachine(r)
	return r, validity, t.AppendAudit(events...)
}

// authenticateAndChargeRead verifies a machine's credential, and charges one read to the machine's rate limit. If done is
// true, no transaction is needed: the credential was refused, or its use does not change the row.
func (s *Core) authenticateAndChargeRead(
	ctx context.Context, id string, presented machine.PresentedCredential, now time.Time, minInterval time.Duration,
) (validity machinecred.Validity, done bool, err error) {
	validity, err = s.authenticateAndCharge(ctx, id, now, presented.Validity, func(h *Hot, validity machinecred.Validity) error {
		done = validity == machinecred.Current && h.Credential.EverAccepted
		return h.chargeRateLimit(machine.CostRead, validity, minInterval, now)
	})
	return validity, done || !validity.IsAccepted(), err
}

// AddToRotationTally adds a group of machines to a rotation's tally. "moved" is true if the machines have the target version.
// "left" reports whether they are excluded from the rotation. AddToRotationTally calls "left" only for machines that could
// delay the rotation.
func AddToRotationTally(n *rotation.Tally, machines int, moved bool, u machine.RetiringUses, left func() bool) {
	n.Total += machines
	n.RetiringUses += u.Count
	needsOldValue := !moved || u.Count > 0
	excluded := needsOldValue && left()
	switch {
	case moved:
		n.OnTargetVersion += machines
	case excluded:
		n.Excluded += machines
	default:
		n.Behind += machines
	}

	if !excluded && u.LastAt.After(n.LastRetiringUseAt) {
		n.LastRetiringUseAt = u.LastAt
	}
}
