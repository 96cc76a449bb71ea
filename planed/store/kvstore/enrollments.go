package kvstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

type enrollRequestRecord struct {
	InstallationDigest hexDigest         `json:"installation"`
	CredentialDigest   hexDigest         `json:"credential"`
	PollSecretDigest   hexDigest         `json:"poll"`
	Report             wire.EnrollReport `json:"report"`
	SealedAudienceKey  []byte            `json:"sealed_address,omitempty"`
	SealedRequest      []byte            `json:"sealed_request,omitempty"`
	Readmission        *wire.Readmission `json:"readmission,omitempty"`
	RequestedAt        time.Time         `json:"at"`
	ExpiresAt          time.Time         `json:"expires_at"`
}

// EncodeEnrollRequest returns the record of a request for approval. The record does not contain r.SourceNetwork.
func EncodeEnrollRequest(r enroll.Request) []byte {
	return mustJSON(enrollRequestRecord{InstallationDigest: hexDigest(r.InstallationDigest), CredentialDigest: hexDigest(r.CredentialDigest),
		PollSecretDigest: hexDigest(r.PollSecretDigest), Report: r.Report, SealedAudienceKey: r.SealedAudienceKey,
		SealedRequest: r.SealedImageRequest, Readmission: r.Readmission, RequestedAt: r.RequestedAt.UTC(), ExpiresAt: r.ExpiresAt.UTC()})
}

// DecodeEnrollRequest reads what EncodeEnrollRequest wrote. key is the digest of the code, in hexadecimal.
func DecodeEnrollRequest(key, value []byte) (*enroll.PendingRequest, error) {
	var r enrollRequestRecord
	code, err := secret.ParseDigest(string(key))
	if err == nil {
		err = json.Unmarshal(value, &r)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read a request for approval: %s", err)
	}
	return &enroll.PendingRequest{CodeDigest: code, LastPollAt: r.RequestedAt, InstallationDigest: secret.Digest(r.InstallationDigest),
		CredentialDigest: secret.Digest(r.CredentialDigest), PollSecretDigest: secret.Digest(r.PollSecretDigest),
		Report: r.Report, SealedAudienceKey: r.SealedAudienceKey,
		SealedImageRequest: r.SealedRequest, Readmission: r.Readmission, RequestedAt: r.RequestedAt, ExpiresAt: r.ExpiresAt}, nil
}

type approvalRecord struct {
	MachineID            string    `json:"machine"`
	CredentialGeneration int64     `json:"generation"`
	MachineName          string    `json:"name,omitempty"`
	Owner                string    `json:"owner"`
	SealedSigner         []byte    `json:"sealed_signer,omitempty"`
	ExpiresAt            time.Time `json:"expires_at"`
}

type wrongCodeRecord struct {
	GuessedAt enroll.WrongGuesses `json:"at"`
}

// tryEnrollmentCode looks up a code that a person entered. If the code is wrong, it records the failed attempt and returns
// ErrNoCode as "refusal". Returning it as err would roll back the transaction and lose that record.
func (s *Core) tryEnrollmentCode(t *tx, code secret.Digest, by machine.Requester, now time.Time) (r *enroll.PendingRequest, refusal, err error) {
	if err := t.checkSessionValid(by.SessionDigest); err != nil {
		return nil, nil, err
	}

	recent, err := t.recentCode(by.SessionDigest, code)
	if err != nil {
		return nil, nil, err
	}
	if recent != nil && recent.IsDecided {
		return nil, &store.AlreadyDecidedError{Machine: recent.MachineID}, nil
	}

	g, _, err := getRecord[wrongCodeRecord](t.Tx, Guesses, by.Person)
	if err != nil {
		return nil, nil, err
	}

	if wait := g.GuessedAt.BlockedFor(now); wait > 0 {
		return nil, &store.TooManyGuessesError{Wait: wait}, nil
	}
	if r := t.FindAndPinEnrollment(code, now); r != nil {
		return r, nil, nil
	}

	if recent != nil { // repeating a wrong code is no new guess
		return nil, store.ErrNoCode, nil
	}
	if err := t.rememberCode(by.SessionDigest, enteredCode{Digest: hexDigest(code)}); err != nil {
		return nil, nil, err
	}

	g.GuessedAt = g.GuessedAt.Add(now.UTC())
	t.Put(Guesses, []byte(by.Person), mustJSON(g))
	return nil, store.ErrNoCode, t.AppendAudit(audit.Event{At: now, Actor: by.AuditActor, Action: "person.wrong_code", Subject: "person:" + by.Person,
		Detail: map[string]string{"within_an_hour": strconv.Itoa(len(g.GuessedAt))}})
}

// LookUpCode finds a waiting machine.
func (s *Core) LookUpCode(ctx context.Context, code secret.Digest, by machine.Requester, now time.Time) (enroll.Request, error) {
	type outcome struct {
		enroll.Request
		refusal error
	}

	out, err := updateWithResult(ctx, s, func(t *tx) (outcome, error) {
		r, refusal, err := s.tryEnrollmentCode(t, code, by, now)
		if r == nil {
			return outcome{refusal: refusal}, err
		}
		return outcome{Request: r.Request}, nil
	})
	if err == nil {
		err = out.refusal
	}

	return out.Request, err
}

// DecideEnrollment approves or denies a waiting machine.
func (s *Core) DecideEnrollment(ctx context.Context, d store.EnrollmentDecision) (store.DecisionResult, error) {
	type outcome struct {
		store.DecisionResult
		refusal error
	}

	out, err := updateWithResult(ctx, s, func(t *tx) (o outcome, err error) {
		r, refusal, err := s.tryEnrollmentCode(t, d.CodeDigest, d.By, d.At)
		if r == nil {
			return outcome{refusal: refusal}, err
		}

		o.Request = r.Request
		detail := map[string]string{}
		for k, v := range map[string]string{"said_host": r.Report.Host, "said_account": r.Report.Account} {
			if v != "" {
				detail[k] = v
			}
		}

		decided := enteredCode{Digest: hexDigest(d.CodeDigest), IsDecided: true}
		if !d.Approve {
			if err := t.rememberCode(d.By.SessionDigest, decided); err != nil {
				return o, err
			}
			t.RemoveEnrollment(r)
			return o, t.AppendAudit(audit.Event{At: d.At, Actor: d.By.AuditActor, Action: "enroll.deny", Subject: "enrollment", Detail: detail})
		}

		did, err := s.admit(t, machine.Admission{By: d.By, Installation: r.InstallationDigest,
			CredentialDigest: r.CredentialDigest, Name: d.MachineName, NeedsFreeName: true, Labels: d.Labels, IsFromWeb: d.IsFromWeb,
			InstallScope: r.Report.Scope, ServiceManager: r.Report.ServiceManager}, d.At)
		if _, isTaken := errors.AsType[*store.NameTakenError](err); isTaken {
			return outcome{refusal: err}, nil // the request stays, and so does its pin
		}
		if err != nil {
			return o, err
		}

		if did.Outcome == machinecred.AdmitInUse {
			o.refusal = &store.AlreadyAdmittedError{Machine: did.Row.ID}
			return o, nil // nothing was written, so there is nothing to roll back
		}

		decided.MachineID = did.Row.ID
		if err := t.rememberCode(d.By.SessionDigest, decided); err != nil {
			return o, err
		}

		o.AdmitResult = did
		rec := approvalRecord{
			MachineID:            did.Row.ID,
			CredentialGeneration: did.Row.Credential.Generation,
			MachineName:          did.Row.Name,
			Owner:                did.Row.Owner,
			ExpiresAt:            d.At.Add(enroll.RequestLifetime).UTC(),
		}

		rec.SealedSigner = d.SealedSigner
		t.Put(Approvals, []byte(r.PollSecretDigest.Hex()), mustJSON(rec))
		t.RemoveEnrollment(r)
		return o, t.AppendAudit(audit.Event{At: d.At, Actor: d.By.AuditActor, Action: "enroll.approve", Subject: "machine:" + did.Row.ID, Detail: detail})
	})
	if err == nil {
		err = out.refusal
	}

	return out.DecisionResult, err
}

// TakeApproval returns an approval and deletes it. If there is none, it returns ErrNotFound. A store calls TakeApproval
// when a machine polls for a request that is no longer pending.
func (s *Core) TakeApproval(ctx context.Context, poll secret.Digest, now time.Time) (store.EnrollmentStatus, error) {
	approval := func(t Reader) (store.EnrollmentStatus, error) {
		r, ok, err := getRecord[approvalRecord](t, Approvals, poll.Hex())
		if err != nil {
			return store.EnrollmentStatus{}, err
		}
		if !ok || !now.Before(r.ExpiresAt) {
			return store.EnrollmentStatus{}, store.ErrNotFound
		}
		return store.EnrollmentStatus{Machine: r.MachineID, CredentialGeneration: r.CredentialGeneration,
			MachineName: r.MachineName, Owner: r.Owner, SealedSigner: r.SealedSigner}, nil
	}

	// Read first, so that unauthenticated callers cannot keep the writer busy.
	if out, err := viewWithResult(ctx, s, approval); err != nil {
		return out, err
	}

	return updateWithResult(ctx, s, func(t *tx) (store.EnrollmentStatus, error) {
		out, err := approval(t)
		if err != nil {
			return out, err
		}
		return out, t.Delete(Approvals, []byte(poll.Hex()))
	})
}

// FindAdmittedMachine implements store.Enrollments.
func (s *Core) FindAdmittedMachine(ctx context.Context, installation, credential secret.Digest) (store.EnrollmentStatus, error) {
	return viewWithResult(ctx, s, func(t Reader) (store.EnrollmentStatus, error) {
		return findAdmittedMachine(t, installation, credential)
	})
}

func findAdmittedMachine(t Reader, installation, credential secret.Digest) (store.EnrollmentStatus, error) {
	id := t.Get(Installations, []byte(installation.Hex()))
	if id == nil {
		return store.EnrollmentStatus{}, nil
	}

	r, err := t.Machine(string(id))
	if err != nil {
		return store.EnrollmentStatus{}, err
	}
	if r.Credential.ClassifySecret(credential) != machinecred.Current {
		return store.EnrollmentStatus{HasOtherCredential: true}, nil
	}

	return store.EnrollmentStatus{Machine: r.ID, CredentialGeneration: r.Credential.Generation, MachineName: r.Name, Owner: r.Owner}, nil
}

// UnadmittedRequests returns the requests that no person has admitted yet.
func (s *Core) UnadmittedRequests(ctx context.Context, requests []enroll.Request) ([]enroll.Request, error) {
	return viewWithResult(ctx, s, func(t Reader) (waiting []enroll.Request, err error) {
		keys := make([][]byte, len(requests))
		for i, r := range requests {
			keys[i] = []byte(r.InstallationDigest.Hex())
		}

		t.PrefetchKeys(Installations, keys)
		for _, r := range requests {
			admitted, err := findAdmittedMachine(t, r.InstallationDigest, r.CredentialDigest)
			if err != nil {
				return nil, err
			}
			if admitted.Machine == "" {
				waiting = append(waiting, r)
			}
		}

		return waiting, nil
	})
}
