package postgres

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/clockjump"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// Options configures Open. The zero value suits a plane in normal operation.
type Options struct {
	CreateIfEmpty bool // turn an empty database into an empty plane
	// Offline opens the store for maintenance. The store then sends no heartbeat, and can read a primary server
	// that has turned read-only.
	Offline bool
	// PlaneIdentity identifies the caller's plane. If it is set, Open refuses a database that belongs to another plane.
	PlaneIdentity string
	TempDir       string           // for temporary files; "" means the system's temporary directory
	Now           func() time.Time // nil means time.Now; several goroutines call it
	// ClockJumpGuard says when records may be deleted for their age. nil means always.
	ClockJumpGuard *clockjump.Guard

	longTimeouts bool          // allow a minute for a connection, for each statement, and between two statements
	gatherDelay  time.Duration // how long to collect check-ins or approval requests into one batch; 0 means 20 ms
	migrations   []string      // nil means the embedded ones
}

// effectiveTimeout returns the timeout to use in place of d.
func (o *Options) effectiveTimeout(d time.Duration) time.Duration {
	if o.longTimeouts {
		return max(d, time.Minute)
	}
	return d
}

// Store is a store.Store in a PostgreSQL database.
type Store struct {
	*kvstore.Core
	opts                 Options
	pool                 *pgxpool.Pool
	checkInPool          *pgxpool.Pool // for check-ins and heartbeats, so that slow queries cannot make machines look absent
	writerPool           *pgxpool.Pool // for changes under the ledger lock
	ignoreMigrationState bool          // the store belongs to a MigrationDB, so it works in any MigrationState

	reloadedCredentials atomic.Pointer[pgconn.Config] // set by ReloadDBCredentials

	machineRequestSem, slowQuerySem chan struct{} // see poolFor

	hotUpdates         *jobQueue[*hotUpdate]
	ledgerUpdates      *jobQueue[func(*tx) error]
	enrollRequestQueue *jobQueue[*enroll.PendingRequest]
	readmissionQueue   *jobQueue[*enroll.PendingRequest] // requests for readmission, which need no gate token and must not delay the others
	networkPseudonyms  networkPseudonyms
	retiringUses       retiringUseBuffer
	status             dbStatus

	stopWorkers context.CancelFunc
	workers     sync.WaitGroup
	closeOnce   sync.Once
}

var _ store.Store = (*Store)(nil)

// newUnconnectedStore returns a store that has no connection and no workers yet.
func newUnconnectedStore(dsn secret.Text, opts Options) (*Store, error) {
	c, err := parseDSN(dsn)
	if err != nil {
		return nil, err
	}
	if opts.Now == nil {
		opts.Now = time.Now
	}
	if opts.migrations == nil {
		opts.migrations = embeddedMigrations()
	}

	s := &Store{opts: opts, stopWorkers: func() {}}
	s.Core = kvstore.New(backend{s})
	s.status.auditChanged = make(chan struct{})
	if !strings.Contains(dsn.Reveal(), "pool_max_conns") {
		c.MaxConns = 8
	}

	c.PingTimeout = opts.effectiveTimeout(connectTimeout)
	c.ConnConfig.ConnectTimeout = cmp.Or(c.ConnConfig.ConnectTimeout, opts.effectiveTimeout(connectTimeout))
	c.ConnConfig.RuntimeParams["application_name"] = cmp.Or(c.ConnConfig.RuntimeParams["application_name"], "planed")
	c.ConnConfig.ValidateConnect = s.rejectStandby
	c.BeforeConnect = s.applyLatestCredentials

	sized := func(n int32) *pgxpool.Pool {
		own := c.Copy()
		own.MaxConns, own.MinConns, own.MinIdleConns = n, 0, 0
		pool, _ := pgxpool.NewWithConfig(context.Background(), own) // fails only for a size below 1, which parseDSN refuses
		return pool
	}

	s.pool, s.checkInPool, s.writerPool = sized(c.MaxConns), sized(3), sized(1)
	share := max(1, (c.MaxConns-1)/2)
	s.machineRequestSem, s.slowQuerySem = make(chan struct{}, share), make(chan struct{}, share)
	return s, nil
}

// Open opens the store and applies missing migrations. The error wraps store.ErrStorage or store.ErrBusy only if
// a later attempt may succeed.
func Open(ctx context.Context, dsn secret.Text, opts Options) (*Store, error) {
	s, err := newUnconnectedStore(dsn, opts)
	if err != nil {
		return nil, err
	}

	if err := s.migrateAndCheckUsable(ctx); err != nil {
		s.stopAndClosePools()
		return nil, unwrapPermanent(err)
	}

	work, stop := context.WithCancel(context.Background())
	s.stopWorkers = stop
	gatherDelay := cmp.Or(opts.gatherDelay, 20*time.Millisecond)
	s.hotUpdates = startJobQueue(work, &s.workers, queueOptions{maxQueued: 8192, maxGroup: 256, gatherDelay: gatherDelay}, s.runHotUpdates)
	s.ledgerUpdates = startJobQueue(work, &s.workers, queueOptions{maxQueued: 1024, maxGroup: 32}, s.commitJobGroup)
	s.enrollRequestQueue = startJobQueue(work, &s.workers,
		queueOptions{maxQueued: 256, maxGroup: 8, gatherDelay: gatherDelay, alwaysDelay: true}, s.insertEnrollRequests)
	s.readmissionQueue = startJobQueue(work, &s.workers,
		queueOptions{maxQueued: 256, maxGroup: 8, gatherDelay: 2 * gatherDelay, alwaysDelay: true}, s.insertEnrollRequests)
	s.networkPseudonyms.reset()
	s.runPeriodically(work, enroll.RequestLifetime, s.networkPseudonyms.reset)
	if !opts.Offline {
		s.runPeriodically(work, heartbeatInterval, func() { s.heartbeat(work) })
		s.runPeriodically(work, time.Second, func() { s.flushRetiringUses(work) }) // ignore the error: unwritten counts stay for the next flush
		s.runPeriodically(work, 5*time.Second, func() { s.FlushTokenUses(work) })
		opened := s.opts.Now()
		s.workers.Go(func() { s.pruneExpired(work, opened) })
		s.runPeriodically(work, time.Hour, func() { s.pruneExpired(work, s.opts.Now()) })
	}

	return s, nil
}

func (s *Store) migrateAndCheckUsable(ctx context.Context) error {
	if err := s.migrateSchema(ctx, s.opts.CreateIfEmpty); err != nil {
		return err
	}

	if s.opts.CreateIfEmpty {
		err := s.runTx(ctx, unguardedMode, func(t *tx) error {
			return t.queueExec(`UPDATE plane SET state = $1 WHERE state = $2`, Live, Empty)
		})
		if err != nil {
			return err
		}
	}

	if s.opts.Offline {
		return s.runTx(ctx, autocommitMode, func(*tx) error { return nil })
	}

	return s.heartbeat(ctx)
}

func (s *Store) runPeriodically(ctx context.Context, d time.Duration, f func()) {
	s.workers.Go(func() {
		tick := time.NewTicker(d)
		defer tick.Stop()
		for ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-tick.C:
				f()
			}
		}
	})
}

// Flush writes the buffered usage data for tokens and retiring material. It also makes earlier asynchronous
// commits durable.
func (s *Store) Flush(ctx context.Context) error {
	if s.opts.Offline {
		return nil
	}
	if _, err := s.exec(ctx, setCounter, "flush", 0); err != nil {
		return err
	}
	return cmp.Or(s.flushRetiringUses(ctx), s.FlushTokenUses(ctx))
}

// Close flushes buffered values if the database is healthy, and closes the connections.
func (s *Store) Close() error {
	if ctx := context.Background(); s.Ping(ctx) == nil {
		s.Flush(ctx) // ignore the error: these values need not be durable
	}
	s.stopAndClosePools()
	return nil
}

func (s *Store) stopAndClosePools() {
	s.closeOnce.Do(func() {
		s.stopWorkers()
		s.workers.Wait()
		s.pool.Close()
		s.checkInPool.Close()
		s.writerPool.Close()
	})
}

// unixMicros returns t in microseconds since 1970, or 0 for the zero time.
func unixMicros(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMicro()
}

func timeFromMicros(micros int64) time.Time {
	if micros == 0 {
		return time.Time{}
	}
	return time.UnixMicro(micros).UTC()
}
