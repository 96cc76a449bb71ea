package postgres

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// The request table holds two queues (see package enroll). In a request for readmission, the "installation" column has a
// prefix before its 64 digits. Unlike a new table, that lets older replicas keep running.
const (
	readmissionPrefix = "again "
	isReadmission     = "(length(installation) > 64)"
)

// requestInsertArgs returns the values to insert into requestTable.
func requestInsertArgs(w *enroll.PendingRequest) args {
	installation := w.InstallationDigest.Hex()
	if w.Readmission != nil {
		installation = readmissionPrefix + installation
	}
	return args{[]byte(w.CodeDigest.Hex()), []byte(installation), []byte(w.PollSecretDigest.Hex()), w.SourceNetwork[:],
		unixMicros(w.LastPollAt), unixMicros(w.ExpiresAt),
		kvstore.EncodeEnrollRequest(w.Request)}
}

// networkPseudonyms maps each client network to a random pseudonym, so that nothing derived from an IP address reaches the
// database (R18). The map cannot grow without limit: approval requests are rate-limited, and the store clears the map
// at intervals of enroll.RequestLifetime.
type networkPseudonyms struct {
	sync.Mutex
	byNetwork map[enroll.NetworkDigest]enroll.NetworkDigest
}

func (n *networkPseudonyms) pseudonymFor(from enroll.NetworkDigest) enroll.NetworkDigest {
	n.Lock()
	defer n.Unlock()
	label, ok := n.byNetwork[from]
	if !ok {
		rand.Read(label[:])
		n.byNetwork[from] = label
	}
	return label
}

func (n *networkPseudonyms) reset() {
	n.Lock()
	defer n.Unlock()
	n.byNetwork = map[enroll.NetworkDigest]enroll.NetworkDigest{}
}

// AddEnrollmentRequest implements store.Enrollments. Requests are unauthenticated, so a replica writes at most 400 requests
// for approval per second, and 200 for readmission, each over one connection and without the ledger lock.
func (s *Store) AddEnrollmentRequest(ctx context.Context, code secret.Digest, r enroll.Request) error {
	queue := s.enrollRequestQueue
	if r.Readmission != nil {
		queue = s.readmissionQueue
	}
	return queue.submitAndWait(ctx, &enroll.PendingRequest{Request: r, CodeDigest: code, LastPollAt: r.RequestedAt})
}

func (s *Store) insertEnrollRequests(ctx context.Context, group []*job[*enroll.PendingRequest]) error {
	for _, j := range group {
		j.payload.SourceNetwork = s.networkPseudonyms.pseudonymFor(j.payload.SourceNetwork)
	}

	return s.runTx(ctx, writeMode, func(t *tx) error {
		t.queueExec(`SELECT set_config('synchronous_commit', 'off', true)`)
		t.queueExec(setCounter, kvstore.Requests, 0) // lock this row, so that only one replica adds requests at a time
		var pending, again int64
		t.query(`SELECT count(*) FILTER (WHERE NOT `+isReadmission+`), count(*) FILTER (WHERE `+isReadmission+`) FROM request`,
			nil, args{&pending, &again}, nil)
		t.queueExec(disableSeqScan)
		for _, j := range group {
			n := &pending
			if j.payload.Readmission != nil {
				n = &again
			}
			j.err = t.insertEnrollRequest(j.payload, n)
		}
		return nil
	})
}

// insertEnrollRequest adds a request to the table, and updates the length of its queue in *n.
func (t *tx) insertEnrollRequest(w *enroll.PendingRequest, n *int64) error {
	values := requestInsertArgs(w)
	if t.execRowsAffected(`SELECT 1 FROM request WHERE code = $1`, values[0]) > 0 {
		return store.ErrExists
	}

	*n -= t.execRowsAffected(`DELETE FROM request WHERE installation = $1 OR poll = $2`, values[1], values[2])
	if *n >= enroll.MaxPending {
		*n -= t.evictEnrollRequests(w)
	}
	if *n >= enroll.MaxPending {
		return store.ErrEnrollmentsFull
	}

	*n++
	return t.queueExec(requestTable.insertSQL(), values...)
}

// evictEnrollRequests evicts requests to make room for w, and returns how many it evicted. enroll.Table chooses which ones.
func (t *tx) evictEnrollRequests(w *enroll.PendingRequest) int64 {
	var table enroll.Table
	var codes []secret.Digest
	var code, network []byte
	var heard, expires int64
	var looked bool

	const queue = `SELECT code, network, heard, expires, looked FROM request WHERE ` + isReadmission + ` = $1 ORDER BY code`
	t.query(queue, args{w.Readmission != nil}, args{&code, &network, &heard, &expires, &looked}, func() error {
		d, err := secret.ParseDigest(string(code))
		old := &enroll.PendingRequest{CodeDigest: d, LastPollAt: timeFromMicros(heard), ViewedByUser: looked,
			InstallationDigest: d, PollSecretDigest: d, ExpiresAt: timeFromMicros(expires)}
		copy(old.SourceNetwork[:], network)
		table.Add(old)
		codes = append(codes, d)
		return err
	})

	table.Add(&enroll.PendingRequest{RequestedAt: w.RequestedAt})
	var gone [][]byte
	for _, d := range codes {
		if table.ByCode(d) == nil {
			gone = append(gone, []byte(d.Hex()))
		}
	}

	// The DELETE tests the "looked" column again: a request must not be evicted if a person has viewed it since the
	// query above.
	return t.execRowsAffected(`DELETE FROM request WHERE code = ANY($1) AND (NOT looked OR expires <= $2)`, gone, unixMicros(w.RequestedAt))
}

// PollEnrollment implements store.Enrollments. A machine that polls too often causes no additional writes.
func (s *Store) PollEnrollment(ctx context.Context, poll secret.Digest, now time.Time) (store.EnrollmentStatus, error) {
	var waits bool
	err := s.runTx(ctx, autocommitMode, func(t *tx) error {
		key := []byte(poll.Hex())
		var heard int64
		t.queueExec(disableSeqScan)
		t.query(`SELECT true, heard FROM request WHERE poll = $1 AND expires > $2`, args{key, unixMicros(now)}, args{&waits, &heard}, nil)
		if waits && now.Sub(timeFromMicros(heard)) >= enroll.PollInterval/2 {
			t.queueTimeouts()
			t.queueExec(`SELECT set_config('synchronous_commit', 'off', true)`)
			t.queueExec(`UPDATE request SET heard = $2 WHERE poll = $1 AND heard = $3`, key, unixMicros(now), heard)
		}
		return nil
	})
	if err != nil || waits {
		return store.EnrollmentStatus{}, err
	}

	return s.TakeApproval(ctx, poll, now)
}

// PendingImageRequests implements store.Enrollments.
func (s *Store) PendingImageRequests(ctx context.Context, now time.Time) ([]enroll.Request, error) {
	requests, err := s.pendingEnrollRequests(ctx, false, now)
	if err != nil {
		return nil, err
	}
	return s.UnadmittedRequests(ctx, slices.DeleteFunc(requests, func(r enroll.Request) bool { return r.SealedImageRequest == nil }))
}

// PendingReadmissions implements store.Enrollments.
func (s *Store) PendingReadmissions(ctx context.Context, now time.Time) (readmissions []wire.Readmission, _ error) {
	requests, err := s.pendingEnrollRequests(ctx, true, now)
	for _, r := range requests {
		if r.Readmission != nil {
			readmissions = append(readmissions, *r.Readmission)
		}
	}
	return readmissions, err
}

// pendingEnrollRequests returns the unexpired requests for readmission, or those for approval.
func (s *Store) pendingEnrollRequests(ctx context.Context, readmissions bool, now time.Time) (requests []enroll.Request, _ error) {
	const query = `SELECT code, record FROM request WHERE expires > $1 AND ` + isReadmission + ` = $2`
	err := s.runTx(ctx, autocommitMode, func(t *tx) error {
		requests = nil
		var code, record []byte
		return t.query(query, args{unixMicros(now), readmissions}, args{&code, &record}, func() error {
			w, err := kvstore.DecodeEnrollRequest(code, record)
			if err == nil {
				requests = append(requests, w.Request)
			}
			return err
		})
	})
	return requests, err
}

func (t *tx) FindAndPinEnrollment(code secret.Digest, now time.Time) (w *enroll.PendingRequest) {
	key := []byte(code.Hex())
	var record []byte
	t.firstErr = t.query(`UPDATE request SET looked = true WHERE code = $1 AND expires > $2 RETURNING record`,
		args{key, unixMicros(now)}, args{&record}, func() (err error) {
			w, err = kvstore.DecodeEnrollRequest(key, record)
			return err
		})
	return w
}

func (t *tx) RemoveEnrollment(w *enroll.PendingRequest) {
	t.queueLockedWrite(`DELETE FROM request WHERE code = $1`, []byte(w.CodeDigest.Hex()))
}
