package kvstore

import (
	"cmp"
	"context"
	"encoding/json"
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

type enrollmentRecord struct {
	Installation      hexDigest         `json:"installation"`
	Credential        hexDigest         `json:"credential"`
	Poll              hexDigest         `json:"poll"`
	Report            wire.EnrollReport `json:"report"`
	SealedAudienceKey []byte            `json:"sealed_address,omitempty"`
	SealedRequest     []byte            `json:"sealed_request,omitempty"`
	Readmission       *wire.Readmission `json:"readmission,omitempty"`
	At                time.Time         `json:"at"`
	ExpiresAt         time.Time         `json:"expires_at"`
}

// EncodeRequest returns the record of a request for approval. The record does not contain r.From.
func EncodeRequest(r enroll.Request) []byte {
	return mustJSON(enrollmentRecord{Installation: hexDigest(r.Installation), Credential: hexDigest(r.Credential),
		Poll: hexDigest(r.Poll), Report: r.Report, SealedAudienceKey: r.SealedAudienceKey,
		SealedRequest: r.SealedRequest, Readmission: r.Readmission, At: r.At.UTC(), ExpiresAt: r.ExpiresAt.UTC()})
}

// DecodeRequest reads what EncodeRequest wrote. key is the digest of the code, in hexadecimal.
func DecodeRequest(key, value []byte) (*enroll.PendingRequest, error) {
	var r enrollmentRecord
	code, err := secret.ParseDigest(string(key))
	if err == nil {
		err = json.Unmarshal(value, &r)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read a request for approval: %s", err)
	}
	return &enroll.PendingRequest{Code: code, LastPollAt: r.At, Request: enroll.Request{Installation: secret.Digest(r.Installation),
		Credential: secret.Digest(r.Credential), Poll: secret.Digest(r.Poll), Report: r.Report, SealedAudienceKey: r.SealedAudienceKey,
		SealedRequest: r.SealedRequest, Readmission: r.Readmission, At: r.At, ExpiresAt: r.ExpiresAt}}, nil
}

type enrolledRecord struct {
	Machine      string    `json:"machine"`
	Generation   int64     `json:"generation"`
	Name         string    `json:"name,omitempty"`
	Owner        string    `json:"owner"`
	SealedSigner []byte    `json:"sealed_signer,omitempty"`
	ExpiresAt    time.Time `json:"expires_at"`
}

type guessRecord struct {
	At enroll.WrongGuesses `json:"at"`
}

// findByCode looks up a code that a person entered. If the code is wrong, find records the failed attempt and returns
// ErrNoCode as "refusal". Returning it as err would roll back the transaction and lose that record.
func (s *Core) findByCode(t *tx, code secret.Digest, by machine.Requester, now time.Time) (r *enroll.PendingRequest, refusal, err error) {
	if err := t.checkSessionValid(by.Session); err != nil {
		return nil, nil, err
	}

	g, _, err := get[guessRecord](t.Tx, Guesses, by.Person)
	if err != nil {
		return nil, nil, err
	}

	if wait := g.At.BlockedFor(now); wait > 0 {
		return nil, &store.TooManyGuessesError{Wait: wait}, nil
	}
	if r := t.PinEnrollment(code, now); r != nil {
		return r, nil, nil
	}

	g.At = g.At.Add(now.UTC())
	t.Put(Guesses, []byte(by.Person), mustJSON(g))
	return nil, store.ErrNoCode, t.Append(audit.Event{At: now, Actor: by.Actor, Action: "person.wrong_code", Subject: "person:" + by.Person,
		Detail: map[string]string{"within_an_hour": strconv.Itoa(len(g.At))}})
}

// LookUpCode finds a waiting machine.
func (s *Core) LookUpCode(ctx context.Context, code secret.Digest, by machine.Requester, now time.Time) (enroll.Request, error) {
	type outcome struct {
		enroll.Request
		refusal error
	}

	out, err := updateWithResult(ctx, s, func(t *tx) (outcome, error) {
		r, refusal, err := s.findByCode(t, code, by, now)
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

// Decide approves or denies a waiting machine.
func (s *Core) Decide(ctx context.Context, d store.Decision) (store.DecisionResult, error) {
	type outcome struct {
		store.DecisionResult
		refusal error
	}

	out, err := updateWithResult(ctx, s, func(t *tx) (o outcome, err error) {
		r, refusal, err := s.findByCode(t, d.Code, d.By, d.At)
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

		if !d.Approve {
			t.RemoveEnrollment(r)
			return o, t.Append(audit.Event{At: d.At, Actor: d.By.Actor, Action: "enroll.deny", Subject: "enrollment", Detail: detail})
		}

		did, err := s.admit(t, machine.Admission{By: d.By, Installation: r.Installation, Credential: r.Credential, Name: d.Name, Labels: d.Labels,
			Scope: r.Report.Scope, ServiceManager: r.Report.ServiceManager}, d.At)
		if err != nil {
			return o, err
		}

		if did.Outcome == machinecred.AdmitInUse {
			o.refusal = &store.AlreadyAdmittedError{Machine: did.Row.ID}
			return o, nil // nothing was written, so there is nothing to roll back
		}

		o.AdmitResult = did
		rec := enrolledRecord{
			Machine:    did.Row.ID,
			Generation: did.Row.Credential.Generation,
			Name:       did.Row.Name,
			Owner:      did.Row.Owner,
			ExpiresAt:  d.At.Add(enroll.RequestLifetime).UTC(),
		}

		rec.SealedSigner = d.SealedSigner
		t.Put(Approvals, []byte(r.Poll.Hex()), mustJSON(rec))
		t.RemoveEnrollment(r)
		return o, t.Append(audit.Event{At: d.At, Actor: d.By.Actor, Action: "enroll.approve", Subject: "machine:" + did.Row.ID, Detail: detail})
	})
	if err == nil {
		err = out.refusal
	}

	return out.DecisionResult, err
}

// TakeApproval returns an approval and deletes it. If there is none, it returns ErrNotFound. A store calls TakeApproval
// when a machine polls for a request that is no longer pending.
func (s *Core) TakeApproval(ctx context.Context, poll secret.Digest, now time.Time) (store.PollResult, error) {
	approval := func(t Reader) (store.PollResult, error) {
		r, ok, err := get[enrolledRecord](t, Approvals, poll.Hex())
		if !ok || !now.Before(r.ExpiresAt) {
			return store.PollResult{}, cmp.Or(err, store.ErrNotFound)
		}
		return store.PollResult{Machine: r.Machine, Generation: r.Generation, Name: r.Name, Owner: r.Owner, SealedSigner: r.SealedSigner}, nil
	}

	// Read first, so that unauthenticated callers cannot keep the writer busy.
	if out, err := view(ctx, s, approval); err != nil {
		return out, err
	}

	return updateWithResult(ctx, s, func(t *tx) (store.PollResult, error) {
		out, err := approval(t)
		if err != nil {
			return out, err
		}
		return out, t.Delete(Approvals, []byte(poll.Hex()))
	})
}

// AdmittedAs implements store.Enrollments.
func (s *Core) AdmittedAs(ctx context.Context, installation, credential secret.Digest) (store.PollResult, error) {
	return view(ctx, s, func(t Reader) (store.PollResult, error) { return admittedAs(t, installation, credential) })
}

func admittedAs(t Reader, installation, credential secret.Digest) (store.PollResult, error) {
	id := t.Get(Installations, []byte(installation.Hex()))
	if id == nil {
		return store.PollResult{}, nil
	}

	r, err := t.Machine(string(id))
	if err != nil {
		return store.PollResult{}, err
	}
	if r.Credential.Classify(credential) != machinecred.Current {
		return store.PollResult{HasOtherCredential: true}, nil
	}

	return store.PollResult{Machine: r.ID, Generation: r.Credential.Generation, Name: r.Name, Owner: r.Owner}, nil
}

// WithoutAdmitted returns the requests that no person has admitted yet.
func (s *Core) WithoutAdmitted(ctx context.Context, requests []enroll.Request) ([]enroll.Request, error) {
	return view(ctx, s, func(t Reader) (waiting []enroll.Request, err error) {
		keys := make([][]byte, len(requests))
		for i, r := range requests {
			keys[i] = []byte(r.Installation.Hex())
		}

		t.PrefetchKeys(Installations, keys)
		for _, r := range requests {
			admitted, err := admittedAs(t, r.Installation, r.Credential)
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
