//go:build integration

package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
	"fleet.example/fleet/planed/store/storetest"
)

func sql(t *testing.T, db pgtest.Database, statements string) string {
	t.Helper()
	out, err := db.SQL(statements)
	must(t, err)
	return strings.TrimSpace(out)
}

func unavailable(err error) bool {
	return errors.Is(err, store.ErrStorage) || errors.Is(err, store.ErrBusy)
}

// repeat calls f until the store is available.
func repeat(t *testing.T, f func() error) {
	t.Helper()
	err := f()
	for end := time.Now().Add(2 * time.Minute); unavailable(err) && time.Now().Before(end); {
		err = f()
	}
	must(t, err)
}

func (b *box) submit(s *Store, id string) error {
	now := time.Now()
	_, _, err := s.SubmitOrder(context.Background(), &wire.OrderSubmission{
		MachineID:   b.id,
		ID:          id,
		SealedOrder: []byte("x"),
		ExpiresAt:   wire.Time{Time: now.Add(time.Hour)},
	},
		storetest.Owner, now)
	return err
}

func TestConnectionCanBreakAtEveryMessage(t *testing.T) { // R38
	db := pgtest.NewDatabase(t)
	proxy := pgtest.NewProxy(t, db.Server.Addr)
	s := open(t, db.DSN(proxy.Addr), Options{Offline: true}) // without heartbeats, only the test sends statements
	b := admit(t, s, 1)[0]

	work := func(id string) error {
		b.body++
		if validity, err := b.checkIn(s, time.Now()); err != nil || validity != machinecred.Current {
			return cmp.Or(err, errors.New("the machine was refused"))
		}
		if _, err := s.Machine(t.Context(), b.id); err != nil {
			return err
		}
		return b.submit(s, id)
	}

	must(t, work("first"))
	orders := 1
	for cut := true; cut; orders++ {
		var left atomic.Int64
		left.Store(int64(orders))
		proxy.CutIf(func(bool, []byte) bool { return left.Add(-1) == 0 })
		id := fmt.Sprint("order", orders)
		if err := work(id); err != nil && (!unavailable(err) || strings.Contains(err.Error(), "127.0.0.1")) {
			t.Fatalf("message %d was lost: %v", orders, err)
		}
		cut = left.Load() <= 0
		proxy.Heal()
		repeat(t, func() error { return work(id) })
	}

	head, err := s.AuditHead(t.Context())
	must(t, err)
	problems, err := s.Verify(t.Context())
	if n := s.CountUnfinishedOrders(); orders < 20 || n.Waiting != orders || n.UnfinishedBytes != int64(orders) || head.Seq != uint64(orders) || err != nil || problems != nil {
		t.Errorf("%d orders were submitted: %+v, %d audit entries, %q, %v", orders, n, head.Seq, problems, err)
	}
}

func TestHangingReplicaLosesItsLocks(t *testing.T) {
	for name, hang := range map[string]func(*tx){
		"between statements": func(t *tx) { t.sendQueued() },
		"while it receives":  func(t *tx) { t.conn.PgConn().Exec(t.ctx, `SELECT repeat('x', 1000000) FROM generate_series(1, 200)`) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dsn := pgtest.NewDatabase(t).DSN()
			b := admit(t, open(t, dsn, Options{Offline: true}), 1)[0]
			s := [2]*Store{openWithTimeouts(t, dsn, Options{}), openWithTimeouts(t, dsn, Options{})}
			err := s[0].runWithLedgerLock(t.Context(), txMode{beginSQL: beginWrite, takesLedgerLock: true, noRetry: true}, func(x *tx) error {
				x.Machine(b.id)
				hang(x)
				b.want(t, s[1], machinecred.Current)
				repeat(t, func() error { return b.submit(s[1], "a") })
				return nil
			})
			if !unavailable(err) {
				t.Errorf("the transaction that hung: %v", err)
			}
		})
	}
}

func TestOutdatedStandbyRefusesNobody(t *testing.T) { // R19
	db := pgtest.NewServer(t, pgtest.Options{})
	proxy := pgtest.NewProxy(t, db.Server.Addr)
	s := open(t, db.DSN(proxy.Addr), Options{})
	standby, err := db.Server.Standby()
	must(t, err)
	defer standby.Close()

	_, err = standby.SQL(db.Name, "SELECT pg_wal_replay_pause()")
	must(t, err)
	b := admit(t, s, 1)[0]
	proxy.Redirect(standby.Addr)
	proxy.Cut()
	proxy.Heal()

	for range 3 {
		_, checkInErr := b.checkIn(s, time.Now())
		_, read := s.Machine(t.Context(), b.id)
		_, session := s.Principal(t.Context(), b.key, time.Now())
		_, poll := s.PollEnrollment(t.Context(), b.key, time.Now())
		_, tally := s.TallyMachinesByVersion(t.Context(), wire.MaterialGate, func(int64) bool { return true }, nil)
		if !unavailable(checkInErr) || !unavailable(read) || !unavailable(session) || !unavailable(poll) ||
			!s.KnowsCredential(b.id, machine.Bearer(b.key)) || !unavailable(tally) {
			t.Fatal(checkInErr, read, session, poll, tally)
		}
	}

	b.want(t, open(t, db.DSN(standby.Addr, db.Server.Addr), Options{}), machinecred.Current)
}

func TestMigrationsRunOnceAndNameOldestPlaned(t *testing.T) {
	dsn := pgtest.NewDatabase(t).DSN()
	if _, err := Open(t.Context(), secret.FromString(dsn), Options{longTimeouts: true}); !errors.Is(err, ErrEmpty) {
		t.Fatalf("Open: got %v, want ErrEmpty", err)
	}

	together := func(more ...string) {
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				if s, err := Open(t.Context(), secret.FromString(dsn), Options{CreateIfEmpty: true, longTimeouts: true, migrations: append(embeddedMigrations(), more...)}); err != nil {
					t.Error(err)
				} else {
					s.Close()
				}
			})
		}
		wg.Wait()
	}

	together()
	old := open(t, dsn, Options{})
	b := admit(t, old, 1)[0]
	const adding = `ALTER TABLE machine ADD COLUMN later bigint NOT NULL DEFAULT 0`
	together(adding)
	admit(t, old, 1)[0].want(t, open(t, dsn, Options{}), machinecred.Current)

	together(adding, `UPDATE plane SET oldest = version`)
	if _, err := Open(t.Context(), secret.FromString(dsn), Options{longTimeouts: true}); !errors.As(err, new(*store.NewerFormatError)) || unavailable(err) {
		t.Errorf("a planed that is too old starts: %v", err)
	}
	if _, err := b.checkIn(old, time.Now()); !unavailable(err) {
		t.Errorf("a planed that is too old keeps deciding: %v", err)
	}
}

func TestVerifyFindsAlteredRows(t *testing.T) {
	for change, want := range map[string]string{
		`UPDATE machine SET owner = 'eve'`:           "column owner",
		`DELETE FROM seen`:                           "no row",
		`DELETE FROM audit`:                          "recorded head",
		`DELETE FROM record WHERE kind = 'order_id'`: "index entry",
	} {
		db := pgtest.NewDatabase(t)
		s := open(t, db.DSN(), Options{})
		must(t, admit(t, s, 1)[0].submit(s, "a"))
		sql(t, db, change)
		if problems, err := s.Verify(t.Context()); err != nil || len(problems) != 1 || !strings.Contains(problems[0], want) {
			t.Errorf("%s: Verify: got problems %q, error %v; want 1 entry in problems, problems[0] containing %q and no error", change, problems, err, want)
		}
	}
}

func TestTombstoneStaysWhileItsMachineChecksIn(t *testing.T) { // R23
	s, now := open(t, pgtest.NewDatabase(t).DSN(), Options{}), time.Now()
	boxes := admit(t, s, 3)
	for _, b := range boxes[:2] {
		_, err := s.EditMachine(t.Context(), b.id, store.MachineChange{By: storetest.Owner, At: now, Delete: true})
		must(t, err)
	}

	boxes[0].checkIn(s, now.Add(2*time.Hour))
	s.pruneExpired(t.Context(), now.Add(kvstore.TombstoneTTL+time.Hour))
	for i, want := range []machinecred.Validity{machinecred.Revoked, machinecred.Unknown, machinecred.Current} {
		boxes[i].want(t, s, want)
	}

	if n := s.Stats(); n.Tombstones != 1 {
		t.Errorf("Stats: got %+v, want Tombstones = 1", n)
	}
}

func TestCommitThatWaitsForStandbyStopsNoPlainCheckIn(t *testing.T) { // R19
	db := pgtest.NewServer(t, pgtest.Options{})
	s := open(t, db.DSN(), Options{})
	b := admit(t, s, 1)[0]
	s.Close()
	sql(t, db, "ALTER SYSTEM SET synchronous_standby_names = 'away'")
	must(t, db.Server.Restart())
	sql(t, db, "CHECKPOINT") // the setting applies once the checkpointer runs

	s = open(t, db.DSN(), Options{Offline: true})
	changed := *b
	changed.body++

	var wg sync.WaitGroup
	defer wg.Wait()

	wg.Go(func() { changed.checkIn(s, time.Now()) })
	repeat(t, func() error {
		if sql(t, db, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'UPDATE machine%'") == "0" {
			return store.ErrBusy
		}
		return nil
	})

	b.want(t, s, machinecred.Current)
	db.Server.Kill()
}

func TestSlowListsAndMachinesLeaveRoomForPeople(t *testing.T) { // R19
	s := open(t, pgtest.NewDatabase(t).DSN(), Options{})
	b := admit(t, s, 1)[0]
	var wg sync.WaitGroup
	defer wg.Wait()

	holding, release := make(chan struct{}, 20), make(chan struct{})
	defer close(release)

	for i := range 20 {
		wg.Go(func() {
			s.runTx(t.Context(), []txMode{scanMode, {forMachineRequest: true}}[i%2], func(*tx) error {
				holding <- struct{}{}
				<-release
				return nil
			})
		})
	}

	for range cap(s.slowQuerySem) + cap(s.machineRequestSem) {
		<-holding
	}

	b.row(t, s)
	must(t, b.submit(s, "a"))
	b.want(t, s, machinecred.Current)
	b.row(t, s)
	if n := s.Stats(); n.WriteError != "" || n.Machines != 1 {
		t.Errorf("the statistics while lists are slow: %+v", n)
	}
}

func TestReplicaThatDoesNotServeWritesNoHeartbeat(t *testing.T) { // R19
	db := pgtest.NewDatabase(t)
	s := open(t, db.DSN(), Options{Offline: true}) // only the test writes heartbeats
	for _, serving := range []bool{true, false, true} {
		s.SetServing(func() bool { return serving })
		before := sql(t, db, "SELECT beat FROM epoch")
		must(t, s.heartbeat(t.Context()))
		if wrote := sql(t, db, "SELECT beat FROM epoch") != before; wrote != serving {
			t.Errorf("serving is %t, but a heartbeat was written: %t", serving, wrote)
		}
	}
}

func TestCallerThatGivesUpClosesNoOtherConnection(t *testing.T) {
	s := open(t, pgtest.NewDatabase(t).DSN(), Options{Offline: true})
	process := func() (pid int) {
		must(t, s.runTx(t.Context(), checkInMode, func(x *tx) error { return x.query(`SELECT pg_backend_pid()`, nil, args{&pid}, nil) }))
		return pid
	}

	before := process()
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()

	if err := s.querySlowScan(ctx, `SELECT pg_sleep(20)`, nil, nil, nil); !unavailable(err) {
		t.Fatalf("querySlowScan: got %v, want an unavailable store", err)
	}
	if process() != before {
		t.Error("the connection for checks was replaced")
	}
}

func TestStatsKeepMachineCountInOutage(t *testing.T) {
	db := pgtest.NewServer(t, pgtest.Options{})
	s := open(t, db.DSN(db.Server.Addr), Options{})
	admit(t, s, 1)
	s.Stats()
	admit(t, s, 1)

	db.Server.Kill()
	if got := s.Stats(); got.Machines != 2 || got.WriteError == "" {
		t.Errorf("Stats() = %+v, want 2 machines and an error", got)
	}
}
