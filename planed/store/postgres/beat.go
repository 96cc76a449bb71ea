package postgres

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// The plane is up while any replica can record check-ins. Each such replica writes a heartbeat to the "epoch"
// table. A gap of more than outageThreshold between two heartbeats is an outage, and begins a new machine.Epoch
// (R19).
//
// The database clock is used only to measure that gap, so it need not be set correctly. If it jumps, the plane
// records a false outage, which cannot make a machine look absent. All other times come from the replicas.
const (
	heartbeatInterval = 500 * time.Millisecond
	outageThreshold   = 2 * time.Second
)

// dbStatus is what a replica last learned about the database. It may be stale, so it is never used to deny access.
type dbStatus struct {
	sync.Mutex
	epoch                                          epochRow
	lastHeartbeatOKAt                              time.Time // when the last heartbeat succeeded, on the real clock
	clockAtHeartbeat                               time.Time // Options.Now at that moment
	presencePolicy                                 machine.Policy
	isServing                                      func() bool // see SetServing; nil means always
	planeRow                                       planeRow
	auditChanged                                   chan struct{} // closed when planeRow.auditHead changes
	heartbeatResult, hotUpdateResult, commitResult attemptResult
	cachedStats                                    store.Stats
	dbSizeReadAt                                   time.Time // when cachedStats.SizeBytes was read
}

// attemptResult is the result of the most recent attempt to write a heartbeat, record check-ins or commit.
type attemptResult struct {
	err error
	at  time.Time
}

// recentErr returns the error of the last attempt, or nil if that attempt is more than a few seconds old. Errors
// expire so that an idle replica does not keep reporting an old failure.
func (r attemptResult) recentErr() error {
	if time.Since(r.at) > roundTripTimeout+time.Second {
		return nil
	}
	return r.err
}

func (st *dbStatus) recordAttempt(o *attemptResult, err error) {
	st.Lock()
	defer st.Unlock()
	*o = attemptResult{err, time.Now()}
}

func (st *dbStatus) heartbeatErr() error {
	st.Lock()
	defer st.Unlock()
	return st.heartbeatResult.err
}

func (st *dbStatus) setPlaneRow(p planeRow) {
	st.Lock()
	defer st.Unlock()
	if p.auditHead != st.planeRow.auditHead {
		close(st.auditChanged)
		st.auditChanged = make(chan struct{})
	}
	st.planeRow = p
}

// epochRow is the row of the "epoch" table.
type epochRow struct{ beatDBClockMicros, lastAliveMicros, openedAtMicros, downSinceMicros int64 }

// withOutageEndingAt returns a copy of e that records an outage ending now.
func (e epochRow) withOutageEndingAt(now time.Time, silence time.Duration) epochRow {
	if up := e.lastAliveMicros - e.openedAtMicros; e.openedAtMicros != 0 && up < silence.Microseconds() {
		// The plane was up too briefly for every machine to send a check-in, so merge this outage with the previous
		// one.
		e.downSinceMicros += max(0, up)
	} else {
		e.downSinceMicros = cmp.Or(e.lastAliveMicros, unixMicros(now))
	}
	e.openedAtMicros = unixMicros(now)
	return e
}

// clockJumped reports whether this replica's clock has jumped since the last heartbeat.
func (st *dbStatus) clockJumped(now time.Time) bool {
	return !st.clockAtHeartbeat.IsZero() && !machine.Epoch{}.AfterClockJump(st.clockAtHeartbeat, now).StoreOpenedAt.IsZero()
}

// readEpoch returns the row in the "epoch" table and the database's current time.
func (t *tx) readEpoch() (e epochRow, clock int64) {
	var now time.Time
	t.query(`SELECT beat, alive, opened, down, clock_timestamp() FROM epoch`, nil, args{&e.beatDBClockMicros, &e.lastAliveMicros, &e.openedAtMicros, &e.downSinceMicros, &now}, nil)
	return e, unixMicros(now)
}

// isHeartbeatStale reports whether the last heartbeat is so old that the plane is down.
func (e epochRow) isHeartbeatStale(clock int64) bool {
	return timeFromMicros(clock).Sub(timeFromMicros(e.beatDBClockMicros)).Abs() > outageThreshold
}

// heartbeat writes a heartbeat, and reads what the other replicas have changed.
func (s *Store) heartbeat(ctx context.Context) error {
	st := &s.status
	st.Lock()
	policy, jumped := st.presencePolicy, st.clockJumped(s.opts.Now())
	stoppedServing := func() bool { return st.isServing != nil && !st.isServing() }
	deaf := st.hotUpdateResult.recentErr() != nil || stoppedServing()
	blocked := slices.ContainsFunc([]attemptResult{st.heartbeatResult, st.hotUpdateResult, st.commitResult},
		func(o attemptResult) bool { return hasSQLState(o.recentErr(), "57014") })
	st.Unlock()

	if blocked { // a statement ran out of time
		s.terminateFrozenConns(ctx)
	}

	err := s.runTx(ctx, checkInMode, func(t *tx) error {
		learned := time.Now()
		e, clock := t.readEpoch()
		now := s.opts.Now()
		if e.isHeartbeatStale(clock) || jumped {
			e = e.withOutageEndingAt(now, policy.AbsenceTimeout())
		}

		e.lastAliveMicros = unixMicros(now)
		if !deaf { // the plane counts as up only if a replica can record check-ins
			// The UPDATE below changes nothing if another replica wrote a heartbeat first, unless this replica's
			// clock has jumped. The other replica has already recorded any outage.
			t.queueTimeouts()
			t.queueExec(`SELECT set_config('synchronous_commit', 'off', true)`)
			t.queueExec(`UPDATE epoch SET beat = $1, alive = $2, opened = $3, down = $4 WHERE beat = $5 OR $6`, clock, e.lastAliveMicros, e.openedAtMicros, e.downSinceMicros, e.beatDBClockMicros, jumped)
		}

		if t.sendQueued() != nil {
			return t.firstErr
		}

		st.setPlaneRow(t.planeRow)
		st.Lock()
		defer st.Unlock()

		st.epoch, st.lastHeartbeatOKAt, st.clockAtHeartbeat = e, learned, now
		return nil
	})

	st.recordAttempt(&st.heartbeatResult, err)
	return err
}

// SetPolicy tells the store how long machines need to resume their check-ins after an outage. The default is two
// minutes.
func (s *Store) SetPolicy(p machine.Policy) {
	s.status.Lock()
	defer s.status.Unlock()
	s.status.presencePolicy = p
}

// SetServing gives the store a function that reports whether this replica answers check-ins. While it returns false,
// the replica writes no heartbeat. The function must not block.
func (s *Store) SetServing(serving func() bool) {
	s.status.Lock()
	defer s.status.Unlock()
	s.status.isServing = serving
}

// Epoch returns the last outage of the whole plane. If there is no recent heartbeat, it reports an outage that
// lasted until now.
func (s *Store) Epoch() machine.Epoch {
	st, now := &s.status, s.opts.Now()
	st.Lock()
	defer st.Unlock()
	e := st.epoch
	if time.Since(st.lastHeartbeatOKAt) > outageThreshold || st.clockJumped(now) {
		e = e.withOutageEndingAt(now, st.presencePolicy.AbsenceTimeout())
	}
	return machine.Epoch{StoreOpenedAt: timeFromMicros(e.openedAtMicros), DowntimeStartedAt: timeFromMicros(e.downSinceMicros)}
}

// Ping implements store.Replicas. It returns an error if the last heartbeat failed, or if recording check-ins has
// just failed. It does no I/O.
func (s *Store) Ping(context.Context) error {
	s.status.Lock()
	defer s.status.Unlock()
	if err := s.status.heartbeatResult.err; err != nil {
		return err
	}
	return s.status.hotUpdateResult.recentErr()
}

// CountMachines implements store.Machines. Changes by other replicas become visible at the next heartbeat.
func (s *Store) CountMachines() int {
	s.status.Lock()
	defer s.status.Unlock()
	return int(s.status.planeRow.machineCount)
}

// AuditChanged implements store.Auditor. Entries from other replicas are noticed at the next heartbeat.
func (s *Store) AuditChanged() <-chan struct{} {
	s.status.Lock()
	defer s.status.Unlock()
	return s.status.auditChanged
}
