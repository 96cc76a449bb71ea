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
	epoch                                    epochRow
	heartbeatAt                              time.Time // when the last heartbeat succeeded, on the real clock
	clockAtHeartbeat                         time.Time // Options.Now at that moment
	policy                                   machine.Policy
	isServing                                func() bool // see SetServing; nil means always
	plane                                    planeRow
	auditChanged                             chan struct{} // closed when plane.head changes
	lastHeartbeat, lastHotUpdate, lastCommit attemptResult
	stats                                    store.Stats
	sizeReadAt                               time.Time // when stats.SizeBytes was read
}

// attemptResult is the result of the most recent attempt to write a heartbeat, record check-ins or commit.
type attemptResult struct {
	err error
	at  time.Time
}

// recentErr returns the error of the last attempt, or nil if that attempt is more than a few seconds old. Errors
// expire so that an idle replica does not keep reporting an old failure.
func (o attemptResult) recentErr() error {
	if time.Since(o.at) > roundTripTimeout+time.Second {
		return nil
	}
	return o.err
}

func (st *dbStatus) recordAttempt(o *attemptResult, err error) {
	st.Lock()
	defer st.Unlock()
	*o = attemptResult{err, time.Now()}
}

func (st *dbStatus) heartbeatErr() error {
	st.Lock()
	defer st.Unlock()
	return st.lastHeartbeat.err
}

func (st *dbStatus) setPlaneRow(p planeRow) {
	st.Lock()
	defer st.Unlock()
	if p.head != st.plane.head {
		close(st.auditChanged)
		st.auditChanged = make(chan struct{})
	}
	st.plane = p
}

// epochRow is the row of the "epoch" table.
type epochRow struct{ beat, alive, opened, down int64 }

// afterOutage returns a copy of e that records an outage ending now.
func (e epochRow) afterOutage(now time.Time, silence time.Duration) epochRow {
	if up := e.alive - e.opened; e.opened != 0 && up < silence.Microseconds() {
		// The plane was up too briefly for every machine to send a check-in, so merge this outage with the previous
		// one.
		e.down += max(0, up)
	} else {
		e.down = cmp.Or(e.alive, micros(now))
	}
	e.opened = micros(now)
	return e
}

// clockJumped reports whether this replica's clock has jumped since the last heartbeat.
func (st *dbStatus) clockJumped(now time.Time) bool {
	return !st.clockAtHeartbeat.IsZero() && !machine.Epoch{}.AfterClockJump(st.clockAtHeartbeat, now).OpenedAt.IsZero()
}

// readEpoch returns the row in the "epoch" table and the database's current time.
func (t *tx) readEpoch() (e epochRow, clock int64) {
	var now time.Time
	t.query(`SELECT beat, alive, opened, down, clock_timestamp() FROM epoch`, nil, args{&e.beat, &e.alive, &e.opened, &e.down, &now}, nil)
	return e, micros(now)
}

// isStale reports whether the last heartbeat is so old that the plane is down.
func (e epochRow) isStale(clock int64) bool {
	return timeOf(clock).Sub(timeOf(e.beat)).Abs() > outageThreshold
}

// heartbeat writes a heartbeat, and reads what the other replicas have changed.
func (s *Store) heartbeat(ctx context.Context) error {
	st := &s.status
	st.Lock()
	policy, jumped := st.policy, st.clockJumped(s.opts.Now())
	deaf := st.lastHotUpdate.recentErr() != nil || (st.isServing != nil && !st.isServing())
	blocked := slices.ContainsFunc([]attemptResult{st.lastHeartbeat, st.lastHotUpdate, st.lastCommit}, func(o attemptResult) bool { return hasCode(o.recentErr(), "57014") })
	st.Unlock()

	if blocked { // a statement ran out of time
		s.terminateFrozenConns(ctx)
	}

	err := s.run(ctx, checkInMode, func(t *tx) error {
		learned := time.Now()
		e, clock := t.readEpoch()
		now := s.opts.Now()
		if e.isStale(clock) || jumped {
			e = e.afterOutage(now, policy.AbsenceTimeout())
		}

		e.alive = micros(now)
		if !deaf { // the plane counts as up only if a replica can record check-ins
			// The UPDATE below changes nothing if another replica wrote a heartbeat first, unless this replica's
			// clock has jumped. The other replica has already recorded any outage.
			t.queueTimeouts()
			t.exec(`SELECT set_config('synchronous_commit', 'off', true)`)
			t.exec(`UPDATE epoch SET beat = $1, alive = $2, opened = $3, down = $4 WHERE beat = $5 OR $6`, clock, e.alive, e.opened, e.down, e.beat, jumped)
		}

		if t.send() != nil {
			return t.err
		}

		st.setPlaneRow(t.plane)
		st.Lock()
		defer st.Unlock()

		st.epoch, st.heartbeatAt, st.clockAtHeartbeat = e, learned, now
		return nil
	})

	st.recordAttempt(&st.lastHeartbeat, err)
	return err
}

// SetPolicy tells the store how long machines need to resume their check-ins after an outage. The default is two
// minutes.
func (s *Store) SetPolicy(p machine.Policy) {
	s.status.Lock()
	defer s.status.Unlock()
	s.status.policy = p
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
	if time.Since(st.heartbeatAt) > outageThreshold || st.clockJumped(now) {
		e = e.afterOutage(now, st.policy.AbsenceTimeout())
	}
	return machine.Epoch{OpenedAt: timeOf(e.opened), LastAliveAt: timeOf(e.down)}
}

// Ping implements store.Replicas. It returns an error if the last heartbeat failed, or if recording check-ins has
// just failed. It does no I/O.
func (s *Store) Ping(context.Context) error {
	s.status.Lock()
	defer s.status.Unlock()
	return cmp.Or(s.status.lastHeartbeat.err, s.status.lastHotUpdate.recentErr())
}

// CountMachines implements store.Machines. Changes by other replicas become visible at the next heartbeat.
func (s *Store) CountMachines() int {
	s.status.Lock()
	defer s.status.Unlock()
	return int(s.status.plane.machines)
}

// AuditChanged implements store.Auditor. Entries from other replicas are noticed at the next heartbeat.
func (s *Store) AuditChanged() <-chan struct{} {
	s.status.Lock()
	defer s.status.Unlock()
	return s.status.auditChanged
}
