package main

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/contrib/bench/swarm"
	"fleet.example/fleet/contrib/test/pgtest"
)

// load describes the requests of one round.
type load struct {
	conns int
	each  time.Duration
	rate  float64 // requests per second; 0: as many as possible
	fresh bool    // each request opens a new connection
}

// side is what was measured of one server.
type side struct {
	Micros float64 `json:"cpu_us"` // per request
	PerS   float64 `json:"per_s"`
	P99Ms  float64 `json:"p99_ms"`
}

// comparison has the medians of alternating rounds.
type comparison struct {
	Base  side    `json:"base"` // the no-op handler, or bbolt in the comparison with PostgreSQL
	Check side    `json:"check"`
	Ratio float64 `json:"ratio"` // CPU time of Check divided by that of Base
}

func compare(base, check *target, l load, rounds int) (*comparison, error) {
	all := make([]comparison, rounds)
	for i := range all {
		b, err := measure(base, l)
		if err != nil {
			return nil, err
		}
		c, err := measure(check, l)
		if err != nil {
			return nil, err
		}
		all[i] = comparison{b, c, c.Micros / b.Micros}
	}

	var medians comparison
	for i, figure := range medians.figures() {
		var values []float64
		for _, c := range all {
			values = append(values, *c.figures()[i])
		}
		slices.Sort(values)
		*figure = values[rounds/2]
	}

	return &medians, nil
}

func (c *comparison) figures() []*float64 {
	return []*float64{&c.Base.Micros, &c.Base.PerS, &c.Base.P99Ms, &c.Check.Micros, &c.Check.PerS, &c.Check.P99Ms, &c.Ratio}
}

// measure runs one round. The handshakes of keep-alive connections are not included. At a fixed rate, latency is
// measured from the time a request was scheduled, so a stall also counts for the requests that it delayed.
func measure(t *target, l load) (side, error) {
	var before time.Duration
	start := sync.OnceValue(func() time.Time { before = t.cpu(); return time.Now() })
	var ready sync.WaitGroup
	ready.Add(l.conns)
	var sent atomic.Int64
	var mu sync.Mutex
	var all []time.Duration

	err := t.parallel(l.conns, func(c *conn) error {
		err := t.next(c, false)
		ready.Done()
		ready.Wait()

		var took []time.Duration
		for began := start(); err == nil; {
			due := time.Now()
			if l.rate > 0 {
				due = began.Add(time.Duration(float64(sent.Add(1)) / l.rate * float64(time.Second)))
			}
			if due.Sub(began) > l.each {
				break
			}
			time.Sleep(time.Until(due))
			err = t.next(c, l.fresh)
			took = append(took, time.Since(due))
		}

		mu.Lock()
		defer mu.Unlock()

		all = append(all, took...)
		return err
	})

	length, n := time.Since(start()), float64(len(all))
	if err == nil && n == 0 {
		err = errors.New("no request was answered")
	}

	return side{float64((t.cpu() - before).Microseconds()) / n, n / length.Seconds(), swarm.Percentile(all, 99)}, err
}

// next sends the check-in of the next machine. It treats a refusal as an error, because a refusal costs less than an
// accepted check-in and would distort the result.
func (t *target) next(c *conn, fresh bool) (err error) {
	if fresh {
		if c, err = t.dial(); err != nil {
			return err
		}
		defer c.c.Close()
	}
	status, err := c.checkIn(t, t.creds[int(t.done.Add(1))%len(t.creds)])
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("a check failed with status %d", status)
	}
	return err
}

// cpu returns the CPU time of the server and of all processes of its database.
func (t *target) cpu() time.Duration {
	if t.db != nil {
		return swarm.UsageOf(t.pid(), t.db.Server.PID()).CPU
	}
	return swarm.UsageOf(t.pid()).CPU
}

// onPostgres compares a plane on PostgreSQL with one on bbolt.
type onPostgres struct {
	*comparison
	// WholeRatio is like Ratio, but includes the CPU time that both planes use between and after the rounds, for
	// example for a vacuum.
	WholeRatio float64 `json:"whole_ratio"`
	Rows       float64 `json:"rows_written_per_check"` // all tables, including the replicas' heartbeats
}

func comparePostgres(o options, dir string, bolt *target) (*onPostgres, error) {
	server, err := pgtest.Start(pgtest.Options{Fsync: true})
	if err != nil {
		return nil, err
	}
	defer server.Close()

	db, err := server.CreateDatabase()
	if err != nil {
		return nil, err
	}

	t, err := startPlane(o.planed, dir, o.machines, o.orders, &db)
	if err != nil {
		return nil, err
	}
	defer t.stop()

	if err := t.each(o.conns); err != nil {
		return nil, err
	}

	// Finish the work that the migration has left, so that it is not charged to the check-ins.
	if _, err := db.SQL("VACUUM ANALYZE"); err != nil {
		return nil, err
	}

	before, err := rowsWritten(db)
	if err != nil {
		return nil, err
	}

	cpu, done, boltCPU, boltDone := t.cpu(), t.done.Load(), bolt.cpu(), bolt.done.Load()
	c, err := compare(bolt, t, o.load, o.rounds)
	if err != nil {
		return nil, err
	}

	after, err := rowsWritten(db)
	checkIns, boltCheckIns := float64(t.done.Load()-done), float64(bolt.done.Load()-boltDone)
	return &onPostgres{c, float64(t.cpu()-cpu) / checkIns / (float64(bolt.cpu()-boltCPU) / boltCheckIns), (after - before) / checkIns}, err
}

func rowsWritten(db pgtest.Database) (float64, error) {
	time.Sleep(11 * time.Second) // an idle PostgreSQL connection reports its statistics only after ten seconds
	out, err := db.SQL("SELECT sum(n_tup_ins + n_tup_upd + n_tup_del) FROM pg_stat_user_tables")
	if err != nil {
		return 0, err
	}
	return strconv.ParseFloat(strings.TrimSpace(out), 64)
}

// awaitStableMemory waits until the anonymous memory of a process is stable, and returns it in bytes.
func awaitStableMemory(pid int) (last int64) {
	for range 20 {
		now := swarm.UsageOf(pid).Memory
		if d := now - last; d > -64<<10 && d < 64<<10 {
			return now
		}
		last = now
		time.Sleep(500 * time.Millisecond)
	}
	return last
}
