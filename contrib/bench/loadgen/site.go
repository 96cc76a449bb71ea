package main

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/contrib/bench/swarm"
	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/planed/machine"
)

// site holds the servers of one scenario.
type site struct {
	dir      string
	plane    *swarm.Plane
	replicas []*swarm.Plane  // the planed processes; just s.plane if there is no balancer
	db       pgtest.Database // zero with bbolt
	proxy    *pgtest.Proxy   // nil unless the scenario slows the database down
	closers  []func()

	mu    sync.Mutex
	pids  []int         // process IDs of the running replicas
	spent time.Duration // processor time of the replicas that were killed
}

// open creates and starts the servers. The caller must call close, even after an error.
func (s *site) open(ctx context.Context, o options, slow bool) (err error) {
	if s.dir, err = os.MkdirTemp("", "loadgen-"); err != nil {
		return err
	}

	flags := []string{"--check-interval", o.interval.String(), "--check-rate", strconv.Itoa(o.rate)}
	if o.interval < machine.IntervalFloor {
		flags = append(flags, "--test-floor", (o.interval / 3).Truncate(time.Millisecond).String())
	}

	if s.plane, err = swarm.Prepare(ctx, o.planed, filepath.Join(s.dir, "data"), o.machines, flags...); err != nil {
		return err
	}
	if err := s.plane.Invite(ctx, min(o.logins, 100)); err != nil {
		return err
	}

	s.replicas = []*swarm.Plane{s.plane}
	if o.replicas > 0 {
		if err := s.usePostgres(ctx, o, slow); err != nil {
			return err
		}
	}

	return s.start(ctx)
}

func (s *site) usePostgres(ctx context.Context, o options, slow bool) error {
	server, err := pgtest.Start(pgtest.Options{Fsync: true})
	if err != nil {
		return err
	}

	s.closers = append(s.closers, func() { server.Close() })
	if s.db, err = server.CreateDatabase(); err != nil {
		return err
	}

	dsn := s.db.DSN()
	if slow {
		if s.proxy, err = pgtest.StartProxy(server.Addr); err != nil {
			return err
		}
		s.closers, dsn = append(s.closers, s.proxy.Close), s.db.DSN(s.proxy.Addr)
	}

	file, err := swarm.Migrate(ctx, o.planed, s.plane.Dir, dsn)
	if err != nil || o.replicas == 1 {
		return err
	}

	return s.balance(ctx, o.replicas, file)
}

// balancedConnections is how many connections all replicas together keep open. The balancer runs in this
// process, so each connection needs three file descriptors.
const balancedConnections = 2000

// balance replaces the plane with n replicas behind a balancer without sticky sessions.
func (s *site) balance(ctx context.Context, n int, dsnFile string) error {
	if err := s.start(ctx); err != nil { // the first start stores the plane's keys in the database for the replicas
		return err
	}

	s.kill()
	s.replicas = nil
	targets := map[string][]string{}
	for i := range n {
		r, err := s.plane.Replica("r"+strconv.Itoa(i), "--postgres-dsn-file", dsnFile, "--keep-connections", strconv.Itoa(balancedConnections/n))
		if err != nil {
			return err
		}
		s.replicas = append(s.replicas, r)
		targets[s.plane.Addr] = append(targets[s.plane.Addr], r.Addr)
		targets[s.plane.MTLSAddr] = append(targets[s.plane.MTLSAddr], r.MTLSAddr)
	}

	for addr, to := range targets {
		b, err := pgtest.StartBalancer(addr, to...)
		if err != nil {
			return err
		}
		s.closers = append(s.closers, b.Close)
	}

	return nil
}

func (s *site) start(ctx context.Context) error {
	for _, p := range s.replicas {
		if err := p.Start(ctx); err != nil {
			return err
		}
		s.mu.Lock()
		s.pids = append(s.pids, p.PID())
		s.mu.Unlock()
	}
	return nil
}

func (s *site) kill() {
	s.mu.Lock()
	s.spent, s.pids = s.spent+swarm.UsageOf(s.pids...).CPU, nil
	s.mu.Unlock()
	for _, p := range s.replicas {
		p.Kill()
	}
}

func (s *site) close() {
	s.kill()
	for _, f := range s.closers {
		f()
	}
	os.RemoveAll(s.dir)
}

func (s *site) usage() (plane, database swarm.Usage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	plane = swarm.UsageOf(s.pids...)
	plane.CPU += s.spent
	if s.db.Server != nil {
		database = swarm.UsageOf(s.db.Server.PID())
	}
	return plane, database
}

// tables returns the size of each table in bytes, or nil if no database answers.
func (s *site) tables() map[string]int64 {
	if s.db.Server == nil {
		return nil
	}

	rows, err := s.db.SQL("SELECT relname, pg_total_relation_size(relid) FROM pg_stat_user_tables")
	if err != nil {
		return nil
	}

	sizes := map[string]int64{}
	for row := range strings.FieldsSeq(rows) {
		name, size, _ := strings.Cut(row, "|")
		sizes[name], _ = strconv.ParseInt(size, 10, 64)
	}

	return sizes
}
