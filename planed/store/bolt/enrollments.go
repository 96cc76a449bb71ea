package bolt

import (
	"context"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// enrollmentQueue holds pending enrollment requests in memory. These requests are unauthenticated, so they are saved in
// batches by Flush instead of causing one disk write each. Approvals and denials are committed immediately.
type enrollmentQueue struct {
	mu                  sync.Mutex
	pending             enroll.Table
	readmissionRequests enroll.Table // requests for readmission; machines repeat them, so they are never saved
	dirty               bool         // there are requests that Flush has not written yet
}

func (q *enrollmentQueue) load(t *bbolt.Tx) error {
	return t.Bucket(bucketEnrollment).ForEach(func(k, v []byte) error {
		r, err := kvstore.DecodeEnrollRequest(k, v)
		if err == nil && r.Readmission == nil { // a move from PostgreSQL copies those too
			q.pending.Add(r)
		}
		return err
	})
}

// flush rewrites the requests in the file if they have changed, and reports whether it wrote anything. It runs
// in the transaction of Store.Flush.
func (q *enrollmentQueue) flush(t *tx) (some bool, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if !q.dirty {
		return false, nil
	}

	q.dirty = false
	t.onRollback = append(t.onRollback, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.dirty = true
	})

	t.clearBucket(bucketEnrollment)
	for r := range q.pending.All() {
		if r.Decided {
			continue
		}
		t.put(bucketEnrollment, []byte(r.CodeDigest.Hex()), kvstore.EncodeEnrollRequest(r.Request))
	}

	return true, t.opWriteErr
}

// AddEnrollmentRequest implements store.Enrollments.
func (s *Store) AddEnrollmentRequest(_ context.Context, code secret.Digest, r enroll.Request) error {
	w := &s.enrollments
	w.mu.Lock()
	defer w.mu.Unlock()

	table := &w.pending
	if r.Readmission != nil {
		table = &w.readmissionRequests
	}
	if table.ByCode(code) != nil {
		return store.ErrExists
	}
	if !table.Add(&enroll.PendingRequest{Request: r, CodeDigest: code, LastPollAt: r.RequestedAt}) {
		return store.ErrEnrollmentsFull
	}

	isRepeated := r.SealedImageRequest != nil || r.Readmission != nil // such requests must not keep the disk busy
	w.dirty = w.dirty || !isRepeated
	return nil
}

// PendingReadmissions implements store.Enrollments.
func (s *Store) PendingReadmissions(_ context.Context, now time.Time) (requests []wire.Readmission, _ error) {
	w := &s.enrollments
	w.mu.Lock()
	defer w.mu.Unlock()
	for r := range w.readmissionRequests.All() {
		if r.IsUnexpired(now) {
			requests = append(requests, *r.Readmission)
		}
	}
	return requests, nil
}

// PendingImageRequests implements store.Enrollments.
func (s *Store) PendingImageRequests(ctx context.Context, now time.Time) ([]enroll.Request, error) {
	return s.UnadmittedRequests(ctx, s.enrollments.imageRequests(now))
}

func (q *enrollmentQueue) imageRequests(now time.Time) (requests []enroll.Request) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for r := range q.pending.All() {
		if r.SealedImageRequest != nil && r.IsUnexpired(now) {
			requests = append(requests, r.Request)
		}
	}
	return requests
}

// FindAndPinEnrollment implements kvstore.Tx.
func (t *tx) FindAndPinEnrollment(code secret.Digest, now time.Time) *enroll.PendingRequest {
	w := &t.s.enrollments
	w.mu.Lock()
	defer w.mu.Unlock()
	r := w.pending.ByCode(code)
	if r == nil || r.Decided || !r.IsUnexpired(now) {
		return nil
	}
	r.ViewedByUser = true
	return r
}

// RemoveEnrollment implements kvstore.Tx. The machine learns the decision only after the transaction is committed.
func (t *tx) RemoveEnrollment(r *enroll.PendingRequest) {
	w := &t.s.enrollments
	set := func(decided bool) {
		w.mu.Lock()
		defer w.mu.Unlock()
		r.Decided = decided
	}

	set(true) // so that no later operation in this transaction finds the code
	t.onRollback = append(t.onRollback, func() { set(false) })
	t.updateAfterCommit(&w.mu, func() {
		w.pending.Remove(r)
	})
	t.del(bucketEnrollment, []byte(r.CodeDigest.Hex()))
}

// PollEnrollment returns the status of a machine's enrollment request, identified by the digest of its poll secret.
func (s *Store) PollEnrollment(ctx context.Context, poll secret.Digest, now time.Time) (store.EnrollmentStatus, error) {
	if s.enrollments.recordPoll(poll, now) {
		return store.EnrollmentStatus{}, nil
	}
	return s.TakeApproval(ctx, poll, now)
}

// recordPoll records a poll. It reports whether the request is still undecided.
func (q *enrollmentQueue) recordPoll(poll secret.Digest, now time.Time) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	r := q.pending.ByPollSecret(poll)
	if r == nil || !r.IsUnexpired(now) {
		return false
	}
	r.LastPollAt = now
	return true
}

// expire removes the expired requests. The next flush removes them from the file.
func (q *enrollmentQueue) expire(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for r := range q.pending.All() {
		q.dirty = q.dirty || !r.IsUnexpired(now)
	}
	q.pending.Expire(now)
	q.readmissionRequests.Expire(now)
}
