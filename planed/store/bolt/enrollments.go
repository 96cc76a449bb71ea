package bolt

import (
	"context"
	"errors"
	"maps"
	"strconv"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/identity"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

type enrollmentRecord struct {
	Installation hexDigest         `json:"installation"`
	Credential   hexDigest         `json:"credential"`
	Poll         hexDigest         `json:"poll"`
	Report       wire.EnrollReport `json:"report"`
	At           time.Time         `json:"at"`
	ExpiresAt    time.Time         `json:"expires_at"`
}

func (r enrollmentRecord) request() enroll.Request {
	return enroll.Request{Installation: secret.Digest(r.Installation), Credential: secret.Digest(r.Credential), Poll: secret.Digest(r.Poll),
		Report: r.Report, At: r.At, ExpiresAt: r.ExpiresAt}
}

type enrolledRecord struct {
	Machine    string    `json:"machine"`
	Generation int64     `json:"generation"`
	Name       string    `json:"name,omitempty"`
	Owner      string    `json:"owner"`
	ExpiresAt  time.Time `json:"expires_at"`
}

type guessRecord struct {
	At enroll.Guesses `json:"at"`
}

// waiting holds the requests for approval, and the approvals that no machine has collected yet. Anybody can
// send a request or a poll, so neither waits for the disk. Flush writes the requests, and a poll uses the disk
// only if there is an approval to collect. Approvals and denials go through the writer.
type waiting struct {
	mu       sync.Mutex
	pending  enroll.Table
	approved map[secret.Digest]time.Time // digest of the poll secret → when the approval expires
	dirty    bool                        // there are requests that Flush has not written yet
}

func (w *waiting) load(t *bbolt.Tx) error {
	w.approved = map[secret.Digest]time.Time{}
	err := each(t, bucketEnrollment, func(k string, r enrollmentRecord) error {
		code, err := secret.ParseDigest(k)
		w.pending.Add(&enroll.Waiting{Request: r.request(), Code: code, Heard: r.At})
		return err
	})
	if err != nil {
		return err
	}
	return each(t, bucketEnrolled, func(k string, r enrolledRecord) error { return putDigest(w.approved, k, r.ExpiresAt) })
}

// flush rewrites the requests in the file if they have changed, and reports whether it wrote anything. It runs
// in the transaction of Store.Flush.
func (w *waiting) flush(t *tx) (some bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.dirty {
		return false, nil
	}
	w.dirty = false
	t.undo = append(t.undo, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.dirty = true
	})
	err = delWhere(t, bucketEnrollment, func(enrollmentRecord) bool { return true })
	for r := range w.pending.All() {
		if r.Decided {
			continue
		}
		t.put(bucketEnrollment, []byte(r.Code.Hex()), mustJSON(enrollmentRecord{Installation: hexDigest(r.Installation), Credential: hexDigest(r.Credential),
			Poll: hexDigest(r.Poll), Report: r.Report, At: r.At.UTC(), ExpiresAt: r.ExpiresAt.UTC()}))
	}
	return true, err
}

// Enroll implements store.Enrollments.
func (s *Store) Enroll(_ context.Context, code secret.Digest, r enroll.Request) error {
	w := &s.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pending.Code(code) != nil {
		return store.ErrExists
	}
	if !w.pending.Add(&enroll.Waiting{Request: r, Code: code, Heard: r.At}) {
		return store.ErrFull
	}
	w.dirty = true
	return nil
}

// look returns the request with this code, or nil. From then on, the request cannot be evicted: it stays until
// it is decided or expires.
func (w *waiting) look(code secret.Digest, now time.Time) *enroll.Waiting {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := w.pending.Code(code)
	if r == nil || r.Decided || !r.Waits(now) {
		return nil
	}
	r.Looked = true
	return r
}

// decided removes a request that a person approved or denied. until is when the approval expires, or
// zero after a denial. The machine learns the decision only after the transaction is committed.
func (w *waiting) decided(t *tx, r *enroll.Waiting, until time.Time) {
	set := func(decided bool) {
		w.mu.Lock()
		defer w.mu.Unlock()
		r.Decided = decided
	}
	set(true) // so that no later operation in this transaction finds the code
	t.undo = append(t.undo, func() { set(false) })
	t.inMemory(&w.mu, func() {
		w.pending.Remove(r)
		if !until.IsZero() {
			w.approved[r.Poll] = until
		}
	})
	t.del(bucketEnrollment, []byte(r.Code.Hex()))
}

// find looks up a code that a person entered, and records a wrong guess in the store. ErrNoCode is returned in
// the "refusal" result, because returning it in err would roll back the transaction and lose that record.
func (s *Store) find(t *tx, code secret.Digest, by machine.By, now time.Time) (r *enroll.Waiting, refusal, err error) {
	if err := t.live(by.Session); err != nil {
		return nil, nil, err
	}
	g, _, err := get[guessRecord](t.Tx, bucketGuess, by.Person)
	if err != nil {
		return nil, nil, err
	}
	if wait := g.At.Blocked(now); wait > 0 {
		return nil, &store.BlockedError{Wait: wait}, nil
	}
	if r := s.waiting.look(code, now); r != nil {
		return r, nil, nil
	}
	g.At = g.At.Wrong(now.UTC())
	t.put(bucketGuess, []byte(by.Person), mustJSON(g))
	return nil, store.ErrNoCode, t.append(audit.Event{At: now, Actor: by.Actor, Action: "person.wrong_code", Subject: "person:" + by.Person,
		Detail: map[string]string{"within_an_hour": strconv.Itoa(len(g.At))}})
}

// Look finds a waiting machine.
func (s *Store) Look(ctx context.Context, code secret.Digest, by machine.By, now time.Time) (enroll.Request, error) {
	type outcome struct {
		enroll.Request
		refusal error
	}
	out, err := doFor(ctx, s, func(t *tx) (outcome, error) {
		r, refusal, err := s.find(t, code, by, now)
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
func (s *Store) Decide(ctx context.Context, d store.Decision) (store.Decided, error) {
	type outcome struct {
		store.Decided
		refusal error
	}
	out, err := doFor(ctx, s, func(t *tx) (o outcome, err error) {
		r, refusal, err := s.find(t, d.Code, d.By, d.At)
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
			s.waiting.decided(t, r, time.Time{})
			return o, t.append(audit.Event{At: d.At, Actor: d.By.Actor, Action: "enroll.deny", Subject: "enrollment", Detail: detail})
		}
		did, err := s.admit(t, machine.Admission{By: d.By, Installation: r.Installation, Credential: r.Credential, Name: d.Name, Labels: d.Labels,
			Scope: r.Report.Scope, ServiceManager: r.Report.ServiceManager}, d.At)
		if err != nil {
			return o, err
		}
		if did.Outcome == identity.Living {
			o.refusal = &store.LivingError{Machine: did.Row.ID}
			return o, nil // nothing was written, so there is nothing to roll back
		}
		o.Admitted = did
		rec := enrolledRecord{Machine: did.Row.ID, Generation: did.Row.Credential.Generation, Name: did.Row.Name, Owner: did.Row.Owner, ExpiresAt: d.At.Add(enroll.Life).UTC()}
		t.put(bucketEnrolled, []byte(r.Poll.Hex()), mustJSON(rec))
		s.waiting.decided(t, r, rec.ExpiresAt)
		return o, t.append(audit.Event{At: d.At, Actor: d.By.Actor, Action: "enroll.approve", Subject: "machine:" + did.Row.ID, Detail: detail})
	})
	if err == nil {
		err = out.refusal
	}
	return out.Decided, err
}

// Poll returns the decision about a waiting machine.
func (s *Store) Poll(ctx context.Context, poll secret.Digest, now time.Time) (store.Polled, error) {
	if waits, approved := s.waiting.polled(poll, now); waits {
		return store.Polled{}, nil
	} else if !approved {
		return store.Polled{}, store.ErrNotFound
	}
	return doFor(ctx, s, func(t *tx) (out store.Polled, err error) {
		r, ok, err := get[enrolledRecord](t.Tx, bucketEnrolled, poll.Hex())
		if err != nil {
			return out, err
		}
		if !ok || !now.Before(r.ExpiresAt) {
			return out, store.ErrNotFound // another poll has collected the approval, or it has expired
		}
		t.inMemory(&s.waiting.mu, func() {
			delete(s.waiting.approved, poll)
		})
		return store.Polled{Machine: r.Machine, Generation: r.Generation, Name: r.Name, Owner: r.Owner}, t.del(bucketEnrolled, []byte(poll.Hex()))
	})
}

// polled records a poll. It reports whether the request is still undecided, and whether an approval is ready to
// collect.
func (w *waiting) polled(poll secret.Digest, now time.Time) (waits, approved bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r := w.pending.Poll(poll); r != nil && r.Waits(now) {
		r.Heard = now
		return true, false
	}
	return false, now.Before(w.approved[poll])
}

// pruneEnrollments removes expired requests, approvals and wrong codes.
func (s *Store) pruneEnrollments(t *tx, now time.Time) error {
	err := errors.Join(
		delWhere(t, bucketEnrollment, func(r enrollmentRecord) bool { return !now.Before(r.ExpiresAt) }),
		delWhere(t, bucketEnrolled, func(r enrolledRecord) bool { return !now.Before(r.ExpiresAt) }),
		delWhere(t, bucketGuess, func(r guessRecord) bool {
			n := len(r.At)
			return n == 0 || now.Sub(r.At[n-1]) >= enroll.Window
		}))
	if err != nil {
		return err
	}
	t.inMemory(&s.waiting.mu, func() {
		s.waiting.pending.Expire(now)
		maps.DeleteFunc(s.waiting.approved, func(_ secret.Digest, until time.Time) bool { return !now.Before(until) })
	})
	return nil
}
