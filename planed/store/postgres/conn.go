package postgres

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store"
)

const (
	connectTimeout   = 3 * time.Second // timeout for each host in the connection string
	roundTripTimeout = 5 * time.Second // timeout for getting a connection, and for one round trip
	maxAttempts      = 8               // maximum number of tries when transactions conflict
)

// txMode holds the transaction, timeout and pool options for Store.runTx.
type txMode struct {
	beginSQL          string        // the BEGIN statement; if empty, each round trip is its own transaction
	roundTripTimeout  time.Duration // timeout for one round trip; 0 means the constant roundTripTimeout
	idleTimeout       time.Duration // how long the server waits for the next statement; 0 means 2 s
	useCheckInPool    bool          // use Store.checkInPool
	forMachineRequest bool          // the work serves a request from a machine
	takesLedgerLock   bool          // take the ledger lock
	skipPlaneCheck    bool          // skip the initial check of the "plane" table (see tx.queuePlaneCheck)
	noRetry           bool          // do not run again after a conflict
}

const (
	beginWrite = `BEGIN ISOLATION LEVEL READ COMMITTED`
	beginRead  = `BEGIN ISOLATION LEVEL REPEATABLE READ`
)

var (
	autocommitMode = txMode{}
	checkInMode    = txMode{useCheckInPool: true}
	unguardedMode  = txMode{skipPlaneCheck: true}
	viewMode       = txMode{beginSQL: beginRead, idleTimeout: roundTripTimeout, noRetry: true}
	scanMode       = txMode{beginSQL: beginRead, roundTripTimeout: 30 * time.Second, idleTimeout: roundTripTimeout, noRetry: true}
	dumpMode       = txMode{beginSQL: beginRead, roundTripTimeout: time.Hour, idleTimeout: 5 * time.Minute, noRetry: true}
	writeMode      = txMode{beginSQL: beginWrite}
	ledgerLockMode = txMode{beginSQL: beginWrite, takesLedgerLock: true}
)

// args holds a statement's parameters, or the pointers that its result columns are scanned into.
type args = []any

// tx sends statements over one connection. Writes are queued until the next read or the commit, to save round
// trips. After the first failure, tx sends nothing and every method returns that failure.
type tx struct {
	store            *Store
	ctx              context.Context
	conn             *pgx.Conn
	mode             txMode
	queuedStatements *pgx.Batch
	firstErr         error
	planeRow         planeRow // known after the first round trip
	cache            operationCache
	txChanges
}

// planeRow is the row of the "plane" table.
type planeRow struct {
	MigrationStatus
	auditHead                                wire.AuditHead
	auditBytes, machineCount, tombstoneCount int64
}

// runTx calls f and commits. It returns the first database error, if any, and otherwise the error from f.
func (s *Store) runTx(ctx context.Context, m txMode, f func(*tx) error) error {
	return retryOnConflict(m.noRetry, func() error {
		return s.withConn(ctx, m, func(t *tx) error {
			if m.beginSQL != "" {
				t.queueExec(m.beginSQL)
			}
			t.queuePlaneCheck()
			if err := f(t); err != nil {
				if t.firstErr != nil {
					return t.firstErr
				}
				return err
			}
			if m.beginSQL != "" {
				t.queueExec(`COMMIT`)
			}
			return t.sendQueued()
		})
	})
}

func retryOnConflict(once bool, f func() error) error {
	for n, start := 1, time.Now(); ; n++ {
		err := f()
		if once || !isRetryableConflict(err) {
			return err
		}
		if n == maxAttempts || time.Since(start) > roundTripTimeout {
			return err
		}
		time.Sleep(rand.N(backoff.Doubled(time.Millisecond, n, roundTripTimeout)))
	}
}

// poolFor returns the connection pool for a mode. If the mode may use only part of the pool, it also returns the
// semaphore that enforces this limit. The limit keeps connections free for urgent changes, such as locking a
// person, during slow queries and bursts of machine requests (R19).
func (s *Store) poolFor(ctx context.Context, m txMode) (*pgxpool.Pool, chan struct{}) {
	switch {
	case m.takesLedgerLock:
		return s.writerPool, nil
	// An urgent call also uses the pool for check-ins, unless it has its own timeout, which marks it as a slow query.
	case m.useCheckInPool, store.IsUrgent(ctx) && m.roundTripTimeout == 0:
		return s.checkInPool, nil
	case m.forMachineRequest:
		return s.pool, s.machineRequestSem
	case m.roundTripTimeout > roundTripTimeout:
		return s.pool, s.slowQuerySem
	}

	return s.pool, nil
}

// withConn lends a connection to f, and rolls back an unfinished transaction.
func (s *Store) withConn(ctx context.Context, m txMode, f func(*tx) error) error {
	wait, cancel := context.WithTimeout(ctx, s.opts.effectiveTimeout(roundTripTimeout))
	defer cancel()

	pool, share := s.poolFor(ctx, m)
	if share != nil {
		select {
		case share <- struct{}{}:
			defer func() { <-share }()
		case <-wait.Done():
			return errNoConnection
		}
	}

	c, err := pool.Acquire(wait)
	if err != nil && wait.Err() != nil {
		return errNoConnection
	} else if err != nil {
		return wrapDBError(err)
	}
	defer c.Release()

	// Keep running if the caller cancels ctx, because cancelling a statement closes the database connection.
	if m.roundTripTimeout == 0 {
		m.roundTripTimeout, ctx = roundTripTimeout, context.WithoutCancel(ctx)
	}

	m.roundTripTimeout, m.idleTimeout = s.opts.effectiveTimeout(m.roundTripTimeout), s.opts.effectiveTimeout(m.idleTimeout)
	err = f(&tx{store: s, ctx: ctx, conn: c.Conn(), mode: m, queuedStatements: new(pgx.Batch)})
	if f, ok := errors.AsType[*dbError](err); ok && f.connLost {
		// Close the connection ourselves. The pool would wait for the server before it frees the connection's slot.
		c.Hijack().PgConn().Conn().Close()
		s.pool.Reset()
		s.checkInPool.Reset()
		s.writerPool.Reset()
	} else if !c.Conn().IsClosed() && c.Conn().PgConn().TxStatus() != 'I' {
		ctx, cancel := context.WithTimeout(ctx, roundTripTimeout)
		defer cancel()
		c.Exec(ctx, `ROLLBACK`) // ignore the error: if ROLLBACK fails, Release closes the connection
	}

	return err
}

// standbyConditionSQL returns an SQL condition that is true on a server that may have missed changes.
func (s *Store) standbyConditionSQL() string {
	if s.opts.Offline {
		return `pg_is_in_recovery()`
	}
	return `current_setting('transaction_read_only') = 'on'`
}

// rejectStandby refuses a standby, so that pgx tries the next host of the connection string.
func (s *Store) rejectStandby(ctx context.Context, c *pgconn.PgConn) error {
	r := c.ExecParams(ctx, `SELECT 1 WHERE `+s.standbyConditionSQL(), nil, nil, nil, nil).Read()
	if r.Err == nil && len(r.Rows) > 0 {
		return &dbError{cause: errReadOnly}
	}
	return r.Err
}

// queueTimeouts queues a statement that sets the server's timeouts for this transaction. They make the server cancel a slow
// statement before the replica's own timeout expires, and end the transaction if the replica hangs.
func (t *tx) queueTimeouts() {
	t.queueExec(`SELECT set_config('statement_timeout', $1, true), set_config('idle_in_transaction_session_timeout', $2, true)`,
		strconv.FormatInt((t.mode.roundTripTimeout-time.Second).Milliseconds(), 10),
		strconv.FormatInt(cmp.Or(t.mode.idleTimeout, 2*time.Second).Milliseconds(), 10))
}

// queuePlaneCheck queues the guard statements that run before any other statement. They fail if this planed is not allowed
// to use the database.
func (t *tx) queuePlaneCheck() {
	t.queueTimeouts()
	if t.mode.skipPlaneCheck {
		return
	}

	sql := `SELECT oldest, state, origin, token, audit_seq, audit_hash, audit_bytes, machines, tombstones, ` + t.store.standbyConditionSQL() + ` FROM plane`
	if t.mode.takesLedgerLock {
		sql += ` FOR UPDATE`
	}

	t.queuedStatements.Queue(sql).QueryRow(func(row pgx.Row) error {
		p, o := &t.planeRow, &t.store.opts
		var oldest int
		var origin string
		var outdated bool
		err := row.Scan(&oldest, &p.State, &origin, &p.MigrationToken, &p.auditHead.Seq, &p.auditHead.Hash,
			&p.auditBytes, &p.machineCount, &p.tombstoneCount, &outdated)
		p.auditHead = cmp.Or(p.auditHead, audit.Genesis)

		switch {
		case err != nil:
			return err
		case outdated:
			return &dbError{cause: errReadOnly, connLost: true}
		case oldest > len(o.migrations):
			return &dbError{cause: &store.NewerFormatError{Path: "the database", Found: oldest, Max: len(o.migrations)}, isPermanent: true}
		case origin != "" && o.PlaneIdentity != "" && origin != o.PlaneIdentity:
			return &dbError{cause: ErrForeign, isPermanent: true}
		case p.State != Live && !t.store.ignoreMigrationState:
			return &dbError{cause: p.State.Err(), isPermanent: p.State == Empty || p.State == Left}
		}

		return nil
	})
}

// queueExec queues a statement.
func (t *tx) queueExec(sql string, in ...any) error {
	t.queuedStatements.Queue(sql, in...)
	return t.firstErr
}

// sendQueued sends the queued statements in one round trip.
func (t *tx) sendQueued() error {
	queue := t.queuedStatements
	t.queuedStatements = new(pgx.Batch)
	if t.firstErr == nil && queue.Len() > 0 {
		ctx, cancel := context.WithTimeout(t.ctx, t.mode.roundTripTimeout)
		defer cancel()
		t.firstErr = wrapDBError(t.conn.SendBatch(ctx, queue).Close())
		if f, ok := t.firstErr.(*dbError); ok && t.ctx.Err() != nil {
			f.connLost = false // the caller gave up, which says nothing about the other connections
		}
	}
	return t.firstErr
}

// query runs a statement. It scans each result row into "out" and then calls f, unless f is nil. f must not use
// t.
func (t *tx) query(sql string, in, out args, f func() error) error {
	var stopped error
	t.queuedStatements.Queue(sql, in...).Query(func(rows pgx.Rows) error {
		for stopped == nil && rows.Next() {
			if err := rows.Scan(out...); err != nil {
				return err
			}
			if f != nil {
				stopped = f()
			}
		}
		return nil
	})

	if err := t.sendQueued(); err != nil {
		return err
	}
	return stopped
}

// execRowsAffected sends a statement and returns how many rows it changed.
func (t *tx) execRowsAffected(sql string, in ...any) (n int64) {
	t.queuedStatements.Queue(sql, in...).Exec(func(tag pgconn.CommandTag) error {
		n = tag.RowsAffected()
		return nil
	})
	t.sendQueued()
	return n
}

// query runs one statement. See tx.query.
func (s *Store) query(ctx context.Context, sql string, in, out args, f func() error) error {
	return s.runTx(ctx, txMode{noRetry: f != nil}, func(t *tx) error { return t.query(sql, in, out, f) })
}

// querySlowScan is like query, but is meant for slow statements, such as those that read every machine.
func (s *Store) querySlowScan(ctx context.Context, sql string, in, out args, f func() error) error {
	return s.runTx(ctx, scanMode, func(t *tx) error { return t.query(sql, in, out, f) })
}

// exec runs one statement in a transaction, and returns how many rows it changed.
func (s *Store) exec(ctx context.Context, sql string, in ...any) (n int64, err error) {
	err = s.runTx(ctx, writeMode, func(t *tx) error {
		n = t.execRowsAffected(sql, in...)
		return nil
	})
	return n, err
}

// terminateFrozenConns terminates the connections of replicas that froze in the middle of a round trip while holding a lock.
// The server's timeouts do not cover that case. It ignores errors, because some databases lack the SQL
// functions that it needs.
func (s *Store) terminateFrozenConns(ctx context.Context) {
	s.runTx(ctx, txMode{useCheckInPool: true, skipPlaneCheck: true}, func(t *tx) error {
		return t.queueExec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity
			WHERE datname = current_database() AND usename = current_user AND application_name = current_setting('application_name')
			AND backend_xid IS NOT NULL AND state = 'active' AND wait_event_type = 'Client' AND state_change < now() - interval '3 seconds'`)
	})
}
