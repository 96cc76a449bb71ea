package kvstore

import (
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

// ApplyFullCheckIn applies a check-in that Hot.TryFastCheckIn could not answer. It verifies the credential again, against the row
// (R25). The argument "screened" is the result of Hot.TryFastCheckIn.
func (s *Core) ApplyFullCheckIn(ctx context.Context, c store.CheckIn, screened store.CheckInResult) (store.CheckInResult, error) {
	body, err := c.DecodeBody()
	if err != nil {
		return screened, err
	}

	did, err := updateMachineWithResult(ctx, s, func(t *tx) (did store.CheckInResult, err error) {
		r, err := t.Machine(c.Machine)
		if err != nil {
			return did, err
		}

		checkIn := c.CheckIn
		checkIn.IsOutOfOrder = t.IsLateCheckIn(r.ID, c.Header)
		if checkIn.NameIsTaken, err = t.isSuggestedNameTaken(r, body.HostName); err != nil {
			return did, err
		}

		before := history.SnapshotOf(r)
		versions := r.Reported.Releases
		outcome := r.RecordCheckIn(checkIn, body)
		did = store.CheckInResult{Validity: outcome.Validity, CredentialGeneration: r.Credential.Generation,
			PendingRequests: r.PendingRequests, TargetCredentialKind: r.Credential.MTLS.RequestedKind,
			ReportedMaterialVersions: r.MaterialVersions, HasOrders: screened.HasOrders,
			OwnInterval: r.Reported.OwnInterval, DiskForgot: r.Reported.DiskForgotWrites}
		if !outcome.Validity.IsAccepted() {
			return did, nil
		}

		if outcome.RowChanged {
			t.PutMachine(r)
			t.recordReportInHistory(r, before, c.At)
			t.updateVersionHealthIndex(r.ID, versions, r.Reported.Releases)
		}

		if !checkIn.IsOutOfOrder {
			var lazy LazyWrite
			lazy.fillFromCheckIn(r.MaterialVersions, &checkIn)
			t.WriteLazily(r.ID, lazy, c.At)
		}

		return did, t.AppendAudit(outcome.Events...)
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

// authenticateAndCharge verifies a credential without a transaction, so that unauthenticated callers cannot keep the writer
// busy. If the credential is accepted, it calls charge and returns its error.
func (s *Core) authenticateAndCharge(ctx context.Context, id string, at time.Time, judge func(*machinecred.Row) machinecred.Validity,
	charge func(*Hot, machinecred.Validity) error) (validity machinecred.Validity, err error) {
	var refusal error
	err = s.backend.UpdateHot(ctx, id, at, func(h *Hot) LazyWrite {
		if validity, refusal = judge(&h.Credential), nil; validity.IsAccepted() {
			refusal = charge(h, validity)
		}
		return h.recordRefusedCredential(validity, at)
	})
	if err != nil {
		return validity, err
	}
	return validity, refusal
}

// StageRotation stages the next credential of a machine.
func (s *Core) StageRotation(ctx context.Context, rot store.CredentialRotation) (machine.RotationOutcome, error) {
	validity, err := s.authenticateAndCharge(ctx, rot.Machine, rot.At, rot.Presented.Validity, func(h *Hot, validity machinecred.Validity) error {
		cost := machine.CostCredential
		if secret.Match(rot.NewSecretDigest, h.Credential.CurrentSecret, h.Credential.StagedSecret) >= 0 {
			cost = machine.CostRead
		}
		return h.chargeRateLimit(cost, validity, rot.RateLimitInterval, rot.At)
	})
	if err != nil || !validity.IsAccepted() {
		return machine.RotationOutcome{PresentedValidity: validity}, err
	}

	did, err := s.updateCredential(ctx, rot.Machine, rot.Presented, func(t *tx, r *machine.Row) (machine.RotationOutcome, []audit.Event, error) {
		if rot.Join != nil && r.AdvanceAdmission.IsUnused() {
			return t.applyJoin(r, rot)
		}
		return r.StageRotation(rot.Presented, rot.NewGeneration, rot.NewSecretDigest, rot.At)
	})

	return did.RotationOutcome, err
}

// applyJoin applies the first request of a machine that was admitted in advance, and moves the row to its installation.
func (t *tx) applyJoin(r *machine.Row, rot store.CredentialRotation) (machine.RotationOutcome, []audit.Event, error) {
	before := r.InstallationDigest
	key := []byte(rot.Join.Installation.Hex())
	if id := t.Get(Installations, key); id != nil && string(id) != r.ID {
		return machine.RotationOutcome{}, nil, fmt.Errorf("%w, %s", machine.ErrOtherRecord, id)
	}
	did, events, err := r.JoinWithAdmission(rot.Presented, rot.NewGeneration, rot.NewSecretDigest, *rot.Join, rot.At)
	if r.InstallationDigest != before {
		t.Delete(Installations, []byte(before.Hex()))
		t.Put(Installations, key, []byte(r.ID))
	}
	return did, events, err
}

// AuthorizeCertificate decides whether the machine gets a certificate, and records the key to certify.
func (s *Core) AuthorizeCertificate(ctx context.Context, c store.Certification) (store.CertifyResult, error) {
	var trial machinecred.Row
	judge := func(r *machinecred.Row) machinecred.Validity {
		trial = *r
		validity, _, _ := trial.AuthorizeCertificate(c.BearerDigest, c.ClientCertKeyDigest, c.NewKeyDigest)
		return validity
	}

	validity, err := s.authenticateAndCharge(ctx, c.Machine, c.At, judge, func(h *Hot, validity machinecred.Validity) error {
		cost := machine.CostWrite
		if trial.MTLS != h.Credential.MTLS || c.SwitchToBearer != nil { // the request brings a new key or token
			cost = machine.CostCredential
		}
		return h.chargeRateLimit(cost, validity, c.RateLimitInterval, c.At)
	})
	if err != nil || !validity.IsAccepted() {
		return store.CertifyResult{PresentedValidity: validity}, err
	}

	return s.updateCredential(ctx, c.Machine, machine.Bearer(c.BearerDigest), func(_ *tx, r *machine.Row) (machine.RotationOutcome, []audit.Event, error) {
		return r.AuthorizeCertificate(c.CertRequest)
	})
}

// updateCredential loads a machine's row, calls decide to update its credential, and writes the result. If the row does
// not exist, it compares the credential with machinecred.UnknownRow, so that the response time does not reveal whether
// the machine exists.
func (s *Core) updateCredential(ctx context.Context, id string, by machine.PresentedCredential,
	decide func(*tx, *machine.Row) (machine.RotationOutcome, []audit.Event, error)) (store.CertifyResult, error) {
	type outcome struct {
		result  store.CertifyResult
		refused error // does not roll back the transaction, so the use of the credential is still recorded
	}

	out, err := updateMachineWithResult(ctx, s, func(t *tx) (o outcome, err error) {
		r, err := t.Machine(id)
		if errors.Is(err, store.ErrNotFound) {
			o.result.PresentedValidity = by.Validity(&machinecred.UnknownRow)
			return o, nil
		}
		if err != nil {
			return o, err
		}

		var events []audit.Event
		o.result.RotationOutcome, events, o.refused = decide(t, r)
		o.result.BearerGeneration = r.Credential.Generation
		if !o.result.RowChanged {
			return o, nil
		}

		t.PutMachine(r)
		return o, t.AppendAudit(events...)
	})
	if err != nil {
		return store.CertifyResult{}, err
	}

	return out.result, out.refused
}

// RecordStaleCredential implements store.Machines.
func (s *Core) RecordStaleCredential(ctx context.Context, id string, p machine.Policy, now time.Time) error {
	if r, err := s.Machine(ctx, id); err != nil || !r.RecordStaleCredential(p, now) {
		return err
	}
	_, err := updateMachineWithResult(ctx, s, func(t *tx) (struct{}, error) {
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
		if err := t.checkSessionValid(a.By.SessionDigest); err != nil {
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
		return t.readmitWithFormerID(a, now)
	}

	inst := []byte(a.Installation.Hex())
	if id := t.Get(Installations, inst); id != nil {
		r, err := t.Machine(string(id))
		if err != nil {
			return out, err
		}

		name := r.Name
		outcome, events, err := r.Readmit(a, now)
		if err != nil {
			return out, err
		}

		out = store.AdmitResult{Row: r, Outcome: outcome}
		if outcome != machinecred.AdmitReplaced {
			return out, nil
		}

		if r.Name != name {
			if err := t.checkAdmittedName(a, r.ID); err != nil {
				return out, err
			}
		}

		t.PutMachine(r)
		t.retireNameIfLost(name, r)
		return out, t.AppendAudit(events...)
	}

	r, events := machine.New(wire.NewMachineID(), a, now)
	if err := t.checkAdmittedName(a, r.ID); err != nil {
		return out, err
	}
	if err := t.addAdmissionJoinToken(r.ID, a); err != nil {
		return out, err
	}

	out = store.AdmitResult{Row: r, Outcome: machinecred.AdmitNew}
	t.AddMachine(r)
	return out, t.AppendAudit(events...)
}

// readmitWithFormerID admits a machine under its former ID (R57).
func (t *tx) readmitWithFormerID(a machine.Admission, now time.Time) (out store.AdmitResult, err error) {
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
		return out, &store.MachineDeletedError{Deleted: was.DeletedView()}
	default:
		before = *was
	}

	installation := []byte(a.Installation.Hex())
	if id := t.Get(Installations, installation); id != nil && string(id) != a.FormerIdentity.ID {
		return out, fmt.Errorf("%w, %s", machine.ErrOtherRecord, id)
	}

	r, events, err := machine.RecreateAfterRestore(was, a, now)
	if err != nil {
		return out, err
	}

	if was == nil {
		t.AddMachine(r)
	} else {
		t.Delete(Installations, []byte(before.InstallationDigest.Hex()))
		t.Put(Installations, installation, []byte(r.ID))
		t.PutMachine(r)
		t.retireNameIfLost(before.Name, r)
	}

	return store.AdmitResult{Row: r, Outcome: machinecred.AdmitNew}, t.AppendAudit(events...)
}

// EditMachine applies a person's change to one row.
func (s *Core) EditMachine(ctx context.Context, id string, ch store.MachineChange) (*machine.Row, error) {
	var out *machine.Row
	err := s.updateIfSessionValid(ctx, ch.By.SessionDigest, func(t *tx) error {
		r, err := t.Machine(id)
		if err != nil {
			return err
		}

		if ch.TransferTo != nil {
			if err := t.checkCanOwnMachine(*ch.TransferTo); err != nil {
				return err
			}
		}

		if r.Deleted != nil {
			return &store.MachineDeletedError{Deleted: r.DeletedView()}
		}

		name := r.Name
		installation := r.InstallationDigest
		versions := r.Reported.Releases
		labels := r.Labels
		wasReplaced := hasReplacedByLabel(r)

		var closed history.Deleted
		if ch.Delete { // a tombstone has no labels or report
			closed = historyOf(t, id).Close(r, ch.At)
		}

		events, err := ch.Apply(r)
		if err != nil {
			return err
		}

		out = r
		if len(events) == 0 {
			return nil
		}

		if ch.TransferTo != nil {
			if err := t.checkKeyMayVouch(ch.By.SessionDigest, ch.By.RightsProof, ch.At); err != nil {
				return err
			}
		}

		if !hasReplacedByLabel(r) {
			r.Replaced = nil
		} else if !wasReplaced {
			if err := t.recordReplacement(r, labels, ch.At); err != nil {
				return err
			}
			t.trackAbandonedFailing(versions, nil)
		}

		t.PutMachine(r)
		t.retireNameIfLost(name, r)

		if ch.Delete {
			t.Delete(Installations, []byte(installation.Hex()))
			t.dropLog(id)
			t.putClosedHistory(closed)
			t.updateVersionHealthIndex(id, versions, nil)
			t.CountMachineDeletion()
		}

		t.appendAuditWithSigner(ch.By.RightsProof, events...)
		switch {
		case ch.TransferTo != nil:
			return s.cancelOrTransferOrders(t, r, ch)
		case ch.Delete:
			_, err := s.endMachineOrdersWhere(t, id, func(order.QueueEntry) bool { return true },
				func(o *order.Order) []audit.Event {
					return o.EndWithoutReport(wire.OrderMachineDeleted, ch.By.AuditActor, ch.At)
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

// retireNameIfLost records the name that r had before a change, if the change took it away.
func (t *tx) retireNameIfLost(name string, r *machine.Row) {
	isLost := r.Name != name || r.Deleted != nil
	if name != "" && isLost {
		t.Put(RetiredNames, []byte(name), []byte(r.ID))
	}
}

// IsFormerMachineName implements store.Machines.
func (s *Core) IsFormerMachineName(ctx context.Context, name string) (bool, error) {
	return viewWithResult(ctx, s, func(t Reader) (bool, error) { return t.Get(RetiredNames, []byte(name)) != nil, nil })
}

// FormerMachineNames implements store.Machines.
func (s *Core) FormerMachineNames(ctx context.Context) (map[string][]string, error) {
	return viewWithResult(ctx, s, func(t Reader) (map[string][]string, error) {
		names := map[string][]string{}
		err := t.Scan(RetiredNames, Range{}, func(name, id []byte) error {
			names[string(id)] = append(names[string(id)], string(name))
			return nil
		})
		return names, err
	})
}

// Machine reads one row.
func (s *Core) Machine(ctx context.Context, id string) (*machine.Row, error) {
	r, err := viewWithResult(ctx, s, func(t Reader) (*machine.Row, error) { return t.Machine(id) })
	if err == nil && r.Deleted != nil {
		return nil, &store.MachineDeletedError{Deleted: r.DeletedView()}
	}
	return r, err
}
