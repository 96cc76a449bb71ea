package kvstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/history"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// ApplyCheckIn applies a check-in that Hot.CheckIn could not answer. It verifies the credential again, against the row
// (R25). The argument "screened" is the result of Hot.CheckIn.
func (s *Core) ApplyCheckIn(ctx context.Context, c store.CheckIn, screened store.CheckInResult) (store.CheckInResult, error) {
	body, err := c.Body()
	if err != nil {
		return screened, err
	}

	did, err := updateMachine(ctx, s, func(t *tx) (did store.CheckInResult, err error) {
		r, err := t.Machine(c.Machine)
		if err != nil {
			return did, err
		}

		checkIn := c.CheckIn
		checkIn.IsLate = t.IsOutOfOrder(r.ID, c.Header)
		before := history.ReportOf(r)
		versions := r.Reported.Releases
		outcome := r.RecordCheckIn(checkIn, body)
		did = store.CheckInResult{Validity: outcome.Validity, Generation: r.Credential.Generation, Asked: r.Pending, TargetKind: r.Credential.Keys.RequestedKind,
			Versions: r.Versions, HasOrders: screened.HasOrders, Interval: r.Reported.Interval, DiskForgot: r.Reported.Forgot}
		if !isAccepted(outcome.Validity) {
			return did, nil
		}

		if outcome.Changed {
			t.PutMachine(r)
			t.recordReport(r, before, c.At)
			t.indexHealth(r.ID, versions, r.Reported.Releases)
		}

		if !checkIn.IsLate {
			var lazy LazyWrite
			lazy.recordCheckIn(r.Versions, &checkIn)
			t.WriteLazily(r.ID, lazy, c.At)
		}

		return did, t.Append(outcome.Events...)
	})
	if errors.Is(err, store.ErrStorage) || errors.Is(err, store.ErrBusy) {
		// The transaction failed, but still try to record the time of the check-in. Otherwise the machine would look
		// absent because of a fault in the plane (R19).
		s.backend.UpdateHot(ctx, c.Machine, c.At, func(*Hot) LazyWrite { return LazyWrite{UpdatesLastCheckIn: true} })
	}
	if err != nil {
		return screened, err
	}

	return did, nil
}

// preauthenticate verifies a credential without a transaction, so that unauthenticated callers cannot keep the writer
// busy. If the credential is accepted, it calls charge and returns its error.
func (s *Core) preauthenticate(ctx context.Context, id string, at time.Time, judge func(*machinecred.Row) machinecred.Validity,
	charge func(*Hot, machinecred.Validity) error) (validity machinecred.Validity, err error) {
	var refusal error
	err = s.backend.UpdateHot(ctx, id, at, func(h *Hot) LazyWrite {
		if validity, refusal = judge(&h.Credential), nil; isAccepted(validity) {
			refusal = charge(h, validity)
		}
		return h.recordRefusal(validity, at)
	})
	return validity, cmp.Or(err, refusal)
}

// Rotate stages the next credential of a machine.
func (s *Core) Rotate(ctx context.Context, rot store.Rotation) (machine.RotationOutcome, error) {
	validity, err := s.preauthenticate(ctx, rot.Machine, rot.At, rot.Presented.Validity, func(h *Hot, validity machinecred.Validity) error {
		cost := machine.CostCredential
		if secret.Match(rot.Digest, h.Credential.Current, h.Credential.Next) >= 0 {
			cost = machine.CostRead
		}
		return h.charge(cost, validity, rot.MinInterval, rot.At)
	})
	if err != nil || !isAccepted(validity) {
		return machine.RotationOutcome{Validity: validity}, err
	}

	did, err := s.updateCredential(ctx, rot.Machine, rot.Presented, func(t *tx, r *machine.Row) (machine.RotationOutcome, []audit.Event, error) {
		if rot.Join != nil && r.Advance.IsUnused() {
			return t.applyJoin(r, rot)
		}
		return r.Rotate(rot.Presented, rot.Generation, rot.Digest, rot.At)
	})

	return did.RotationOutcome, err
}

// applyJoin applies the first request of a machine that was admitted in advance, and moves the row to its installation.
func (t *tx) applyJoin(r *machine.Row, rot store.Rotation) (machine.RotationOutcome, []audit.Event, error) {
	before := r.Installation
	key := []byte(rot.Join.Installation.Hex())
	if id := t.Get(Installations, key); id != nil && string(id) != r.ID {
		return machine.RotationOutcome{}, nil, fmt.Errorf("%w, %s", machine.ErrOtherRecord, id)
	}
	did, events, err := r.Join(rot.Presented, rot.Generation, rot.Digest, *rot.Join, rot.At)
	if r.Installation != before {
		t.Delete(Installations, []byte(before.Hex()))
		t.Put(Installations, key, []byte(r.ID))
	}
	return did, events, err
}

// Certify decides whether the machine gets a certificate, and records the key to certify.
func (s *Core) Certify(ctx context.Context, c store.Certification) (store.CertifyResult, error) {
	var trial machinecred.Row
	judge := func(r *machinecred.Row) machinecred.Validity {
		trial = *r
		validity, _, _ := trial.Certify(c.Bearer, c.PresentedKey, c.NewKey)
		return validity
	}

	validity, err := s.preauthenticate(ctx, c.Machine, c.At, judge, func(h *Hot, validity machinecred.Validity) error {
		cost := machine.CostWrite
		if trial.Keys != h.Credential.Keys || c.Switch != nil { // the request brings a new key or token
			cost = machine.CostCredential
		}
		return h.charge(cost, validity, c.MinInterval, c.At)
	})
	if err != nil || !isAccepted(validity) {
		return store.CertifyResult{RotationOutcome: machine.RotationOutcome{Validity: validity}}, err
	}

	return s.updateCredential(ctx, c.Machine, machine.Bearer(c.Bearer), func(_ *tx, r *machine.Row) (machine.RotationOutcome, []audit.Event, error) {
		return r.Certify(c.CertRequest)
	})
}

// updateCredential loads a machine's row, calls decide to update its credential, and writes the result. If the row does
// not exist, it compares the proof with machinecred.UnknownRow, so that the response time does not reveal whether
// the machine exists.
func (s *Core) updateCredential(ctx context.Context, id string, by machine.PresentedCredential,
	decide func(*tx, *machine.Row) (machine.RotationOutcome, []audit.Event, error)) (store.CertifyResult, error) {
	type outcome struct {
		result  store.CertifyResult
		refused error // does not roll back the transaction, so the use of the credential is still recorded
	}

	out, err := updateMachine(ctx, s, func(t *tx) (o outcome, err error) {
		r, err := t.Machine(id)
		if errors.Is(err, store.ErrNotFound) {
			o.result.Validity = by.Validity(&machinecred.UnknownRow)
			return o, nil
		}
		if err != nil {
			return o, err
		}

		var events []audit.Event
		o.result.RotationOutcome, events, o.refused = decide(t, r)
		o.result.Generation = r.Credential.Generation
		if !o.result.Changed {
			return o, nil
		}

		t.PutMachine(r)
		return o, t.Append(events...)
	})
	if err != nil {
		return store.CertifyResult{}, err
	}

	return out.result, out.refused
}

// NoteBehind implements store.Machines.
func (s *Core) NoteBehind(ctx context.Context, id string, p machine.Policy, now time.Time) error {
	if r, err := s.Machine(ctx, id); err != nil || !r.RecordStaleCredential(p, now) {
		return err
	}
	_, err := updateMachine(ctx, s, func(t *tx) (struct{}, error) {
		r, err := t.Machine(id)
		if err == nil && r.RecordStaleCredential(p, now) {
			t.PutMachine(r)
		}
		return struct{}{}, err
	})
	return err
}

// Admit creates or updates the machine record for an installation.
func (s *Core) Admit(ctx context.Context, a machine.Admission, now time.Time) (store.AdmitResult, error) {
	return updateWithResult(ctx, s, func(t *tx) (store.AdmitResult, error) {
		if err := t.checkSessionValid(a.By.Session); err != nil {
			return store.AdmitResult{}, err
		}
		return s.admit(t, a, now)
	})
}

// admit is like Admit, but runs in the caller's transaction.
func (s *Core) admit(t *tx, a machine.Admission, now time.Time) (out store.AdmitResult, err error) {
	if err := t.checkAdmissionSigner(a.By, now); err != nil {
		return out, err
	}

	if a.FormerIdentity != nil {
		return t.recreate(a, now)
	}

	inst := []byte(a.Installation.Hex())
	if id := t.Get(Installations, inst); id != nil {
		r, err := t.Machine(string(id))
		if err != nil {
			return out, err
		}

		name := r.Name
		outcome, events, err := r.Admit(a, now)
		if err != nil {
			return out, err
		}

		out = store.AdmitResult{Row: r, Outcome: outcome}
		if outcome != machinecred.AdmitReplaced {
			return out, nil
		}

		t.PutMachine(r)
		t.retireName(name, r)
		return out, t.Append(events...)
	}

	r, events := machine.New(wire.NewMachineID(), a, now)
	if err := t.addAdmissionToken(r.ID, a); err != nil {
		return out, err
	}

	out = store.AdmitResult{Row: r, Outcome: machinecred.AdmitNew}
	t.AddMachine(r)
	return out, t.Append(events...)
}

// recreate admits a machine under its former ID (R57).
func (t *tx) recreate(a machine.Admission, now time.Time) (out store.AdmitResult, err error) {
	if !a.By.ManagesAll() {
		return out, notYoursError("only an operator or owner can admit a machine again")
	}

	var before machine.Row
	was, err := t.Machine(a.FormerIdentity.ID)
	switch {
	case errors.Is(err, store.ErrNotFound):
		was = nil
	case err != nil:
		return out, err
	case was.Deleted != nil:
		return out, &store.GoneError{Deleted: was.DeletedView()}
	default:
		before = *was
	}

	installation := []byte(a.Installation.Hex())
	if id := t.Get(Installations, installation); id != nil && string(id) != a.FormerIdentity.ID {
		return out, fmt.Errorf("%w, %s", machine.ErrOtherRecord, id)
	}

	r, events, err := machine.Recreate(was, a, now)
	if err != nil {
		return out, err
	}

	if was == nil {
		t.AddMachine(r)
	} else {
		t.Delete(Installations, []byte(before.Installation.Hex()))
		t.Put(Installations, installation, []byte(r.ID))
		t.PutMachine(r)
		t.retireName(before.Name, r)
	}

	return store.AdmitResult{Row: r, Outcome: machinecred.AdmitNew}, t.Append(events...)
}

// Edit applies a person's change to one row.
func (s *Core) Edit(ctx context.Context, id string, ch store.Change) (*machine.Row, error) {
	var out *machine.Row
	err := s.updateAs(ctx, ch.By.Session, func(t *tx) error {
		r, err := t.Machine(id)
		if err != nil {
			return err
		}

		if ch.Transfer != nil {
			if err := t.checkCanOwnMachine(*ch.Transfer); err != nil {
				return err
			}
		}

		if r.Deleted != nil {
			return &store.GoneError{Deleted: r.DeletedView()}
		}

		name := r.Name
		installation := r.Installation
		versions := r.Reported.Releases
		wasReplaced := isReplaced(r)

		events, err := ch.Apply(r)
		if err != nil {
			return err
		}

		out = r
		if len(events) == 0 {
			return nil
		}

		if ch.Transfer != nil {
			if err := t.checkVouched(ch.By.Session, ch.By.Proof, ch.At); err != nil {
				return err
			}
		}

		t.PutMachine(r)
		t.retireName(name, r)
		if isReplaced(r) && !wasReplaced {
			t.trackLeftFailing(versions, nil)
		}

		if ch.Delete {
			t.Delete(Installations, []byte(installation.Hex()))
			t.dropLog(id)
			t.Delete(Histories, []byte(id))
			t.indexHealth(id, versions, nil)
			t.CountDeletion()
		}

		t.appendSigned(ch.By.Proof, events...)
		switch {
		case ch.Transfer != nil:
			return s.transferOrders(t, r, ch)
		case ch.Delete:
			_, err := s.endMachineOrders(t, id, func(order.QueueEntry) bool { return true },
				func(o *order.Order) []audit.Event {
					return o.EndWithoutReport(wire.OrderMachineDeleted, ch.By.Actor, ch.At)
				})
			return err
		}

		return nil
	})
	if err != nil {
		return nil, err
	}

	return out, nil
}

// retireName records the name that r had before a change, if the change took it away.
func (t *tx) retireName(name string, r *machine.Row) {
	isLost := r.Name != name || r.Deleted != nil
	if name != "" && isLost {
		t.Put(RetiredNames, []byte(name), []byte(r.ID))
	}
}

// IsNameRetired implements store.Machines.
func (s *Core) IsNameRetired(ctx context.Context, name string) (bool, error) {
	return view(ctx, s, func(t Reader) (bool, error) { return t.Get(RetiredNames, []byte(name)) != nil, nil })
}

// Machine reads one row.
func (s *Core) Machine(ctx context.Context, id string) (*machine.Row, error) {
	r, err := view(ctx, s, func(t Reader) (*machine.Row, error) { return t.Machine(id) })
	if err == nil && r.Deleted != nil {
		return nil, &store.GoneError{Deleted: r.DeletedView()}
	}
	return r, err
}
