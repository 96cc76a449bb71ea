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

// requestValues returns the values to insert into requestTable.
func requestValues(w *enroll.PendingRequest) args {
	installation := w.Installation.Hex()
	if w.Readmission != nil {
		installation = readmissionPrefix + installation
	}
	return args{[]byte(w.Code.Hex()), []byte(installation), []byte(w.Poll.Hex()), w.From[:], micros(w.LastPollAt), micros(w.ExpiresAt),
		kvstore.EncodeRequest(w.Request)}
}

// networkLabels maps each client network to a random label, so that nothing derived from an IP address reaches the
// database (R18). The map cannot grow without limit: approval requests are rate-limited, and the store clears the map
// at intervals of enroll.RequestLifetime.
type networkLabels struct {
	sync.Mutex
	labels map[enroll.Network]enroll.Network
}

func (n *networkLabels) label(from enroll.Network) enroll.Network {
	n.Lock()
	defer n.Unlock()
	label, ok := n.labels[from]
	if !ok {
		rand.Read(label[:])
		n.labels[from] = label
	}
	return label
}

func (n *networkLabels) reset() {
	n.Lock()
	defer n.Unlock()
	n.labels = map[enroll.Network]enroll.Network{}
}

// Enroll implements store.Enrollments. Requests are unauthenticated, so a replica writes at most 400 requests
// for approval per second, and 200 for readmission, each over one connection and without the ledger lock.
func (s *Store) Enroll(ctx context.Context, code secret.Digest, r enroll.Request) error {
	queue := s.requests
	if r.Readmission != nil {
		queue = s.readmissions
	}
	return queue.submit(ctx, &enroll.PendingRequest{Request: r, Code: code, LastPollAt: r.At})
}

func (s *Store) enrollAll(ctx context.Context, group []*job[*enroll.PendingRequest]) error {
	for _, j := range group {
		j.work.From = s.networks.label(j.work.From)
	}

	return s.run(ctx, writing, func(t *tx) error {
		t.exec(`SELECT set_config('synchronous_commit', 'off', true)`)
		t.exec(setCounter, kvstore.Requests, 0) // lock this row, so that only one replica adds requests at a time
		var pending, again int64
		t.query(`SELECT count(*) FILTER (WHERE NOT `+isReadmission+`), count(*) FILTER (WHERE `+isReadmission+`) FROM request`,
			nil, args{&pending, &again}, nil)
		t.exec(disableSeqScan)
		for _, j := range group {
			n := &pending
			if j.work.Readmission != nil {
				n = &again
			}
			j.err = t.enroll(j.work, n)
		}
		return nil
	})
}

// enroll adds a request to the table, and updates the length of its queue in *n.
func (t *tx) enroll(w *enroll.PendingRequest, n *int64) error {
	values := requestValues(w)
	if t.execCount(`SELECT 1 FROM request WHERE code = $1`, values[0]) > 0 {
		return store.ErrExists
	}

	*n -= t.execCount(`DELETE FROM request WHERE installation = $1 OR poll = $2`, values[1], values[2])
	if *n >= enroll.MaxPending {
		*n -= t.evictRequests(w)
	}
	if *n >= enroll.MaxPending {
		return store.ErrEnrollmentsFull
	}

	*n++
	return t.exec(requestTable.insertSQL(), values...)
}

// evictRequests evicts requests to make room for w, and returns how many it evicted. enroll.Table chooses which ones.
func (t *tx) evictRequests(w *enroll.PendingRequest) int64 {
	var table enroll.Table
	var codes []secret.Digest
	var code, network []byte
	var heard, expires int64
	var looked bool

	const queue = `SELECT code, network, heard, expires, looked FROM request WHERE ` + isReadmission + ` = $1 ORDER BY code`
	t.query(queue, args{w.Readmission != nil}, args{&code, &network, &heard, &expires, &looked}, func() error {
		d, err := secret.ParseDigest(string(code))
		old := &enroll.PendingRequest{Code: d, LastPollAt: timeOf(heard), Viewed: looked, Request: enroll.Request{Installation: d, Poll: d, ExpiresAt: timeOf(expires)}}
		copy(old.From[:], network)
		table.Add(old)
		codes = append(codes, d)
		return err
	})

	table.Add(&enroll.PendingRequest{Request: enroll.Request{At: w.At}})
	var gone [][]byte
	for _, d := range codes {
		if table.ByCode(d) == nil {
			gone = append(gone, []byte(d.Hex()))
		}
	}

	// The DELETE tests the "looked" column again: a request must not be evicted if a person has viewed it since the
	// query above.
	return t.execCount(`DELETE FROM request WHERE code = ANY($1) AND (NOT looked OR expires <= $2)`, gone, micros(w.At))
}

// Poll implements store.Enrollments. A machine that polls too often causes no additional writes.
func (s *Store) Poll(ctx context.Context, poll secret.Digest, now time.Time) (store.PollResult, error) {
	var waits bool
	err := s.run(ctx, reading, func(t *tx) error {
		key := []byte(poll.Hex())
		var heard int64
		t.exec(disableSeqScan)
		t.query(`SELECT true, heard FROM request WHERE poll = $1 AND expires > $2`, args{key, micros(now)}, args{&waits, &heard}, nil)
		if waits && now.Sub(timeOf(heard)) >= enroll.PollInterval/2 {
			t.queueTimeouts()
			t.exec(`SELECT set_config('synchronous_commit', 'off', true)`)
			t.exec(`UPDATE request SET heard = $2 WHERE poll = $1 AND heard = $3`, key, micros(now), heard)
		}
		return nil
	})
	if err != nil || waits {
		return store.PollResult{}, err
	}

	return s.TakeApproval(ctx, poll, now)
}

// ImageRequests implements store.Enrollments.
func (s *Store) ImageRequests(ctx context.Context, now time.Time) ([]enroll.Request, error) {
	requests, err := s.pendingRequests(ctx, false, now)
	if err != nil {
		return nil, err
	}
	return s.WithoutAdmitted(ctx, slices.DeleteFunc(requests, func(r enroll.Request) bool { return r.SealedRequest == nil }))
}

// Readmissions implements store.Enrollments.
func (s *Store) Readmissions(ctx context.Context, now time.Time) (readmissions []wire.Readmission, _ error) {
	requests, err := s.pendingRequests(ctx, true, now)
	for _, r := range requests {
		if r.Readmission != nil {
			readmissions = append(readmissions, *r.Readmission)
		}
	}
	return readmissions, err
}

// pendingRequests returns the unexpired requests for readmission, or those for approval.
func (s *Store) pendingRequests(ctx context.Context, readmissions bool, now time.Time) (requests []enroll.Request, _ error) {
	const query = `SELECT code, record FROM request WHERE expires > $1 AND ` + isReadmission + ` = $2`
	err := s.run(ctx, reading, func(t *tx) error {
		requests = nil
		var code, record []byte
		return t.query(query, args{micros(now), readmissions}, args{&code, &record}, func() error {
			w, err := kvstore.DecodeRequest(code, record)
			if err == nil {
				requests = append(requests, w.Request)
			}
			return err
		})
	})
	return requests, err
}

func (t *tx) PinEnrollment(code secret.Digest, now time.Time) (w *enroll.PendingRequest) {
	key := []byte(code.Hex())
	var record []byte
	t.err = t.query(`UPDATE request SET looked = true WHERE code = $1 AND expires > $2 RETURNING record`,
		args{key, micros(now)}, args{&record}, func() (err error) {
			w, err = kvstore.DecodeRequest(key, record)
			return err
		})
	return w
}

func (t *tx) RemoveEnrollment(w *enroll.PendingRequest) {
	t.execLocked(`DELETE FROM request WHERE code = $1`, []byte(w.Code.Hex()))
}
