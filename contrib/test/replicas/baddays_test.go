//go:build integration

package replicas

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

const disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'fleet' AND datname = current_database();"

// sheds waits until the plane has answered several requests of the traffic with 503.
func (w *world) sheds() {
	w.t.Helper()
	before := w.busy.Load()
	w.await("answers with status 503", func() bool { return w.busy.Load() >= before+10 })
}

// Each outage lasts longer than the time after which a silent machine normally counts as absent.
func TestOutageOfDatabaseMakesNoMachineAbsent(t *testing.T) { // R19
	slow(t)
	readOnly := func(value string) func(*world) {
		return func(w *world) {
			w.sql("SET default_transaction_read_only = off; ALTER SYSTEM SET default_transaction_read_only = " + value + "; SELECT pg_reload_conf();")
		}
	}

	for name, outage := range map[string]struct{ begin, end func(*world) }{
		"read-only": {readOnly("on"), readOnly("off")},
		"crash": {func(w *world) {
			w.db.Server.Kill()
			w.c.end(syscall.SIGKILL)
			w.c.launch()
			w.await("c to wait", func() bool { return strings.Contains(w.c.log.String(), "waiting for the database") })
		}, func(w *world) { w.ok(w.db.Server.Restart()) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, pgtest.NewServer(t, pgtest.Options{}), longIntervalFlag)
			tr := w.startTraffic()
			quiet := w.admit("quiet")
			checkedInAt := time.Now()
			outage.begin(w)
			w.a.answers(503)
			w.a.shows("waits for the database")
			w.await("a long outage", func() bool { return time.Since(checkedInAt) > silence+time.Second })

			ended := time.Now()
			outage.end(w)
			for _, r := range w.all {
				m := get[wire.Machine](w, r.url, w.owner.asks("GET "+wire.PathMachines+"/"+quiet.id, nil))
				if m.Presence != wire.Present && time.Since(ended) < silence {
					t.Errorf("%s shows the machine as %s", r.name, m.Presence)
				}
			}

			tr.finish()
		})
	}
}

// In this test, machines send no check-ins during the outage, as if a balancer had dropped all replicas. The plane
// therefore refuses no check-in, and must notice the outage in another way.
func TestLossOfSynchronousStandbyMakesNoMachineAbsent(t *testing.T) { // R19
	slow(t)
	w := newWorld(t, pgtest.NewServer(t, pgtest.Options{}), longIntervalFlag)
	quiet := w.admit("quiet")
	checkedInAt := time.Now()
	w.sql("ALTER SYSTEM SET synchronous_standby_names = 'away'; SELECT pg_reload_conf();")
	for _, r := range w.all {
		r.answers(503)
	}

	refusing := time.Now()
	w.await("a long outage", func() bool {
		return time.Since(checkedInAt) > silence+time.Second && time.Since(refusing) > 3*time.Second
	})
	ended := time.Now()
	w.sql("ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf();")

	for _, r := range w.all {
		m := get[wire.Machine](w, r.url, w.owner.asks("GET "+wire.PathMachines+"/"+quiet.id, nil))
		if m.Presence != wire.Present && time.Since(ended) < silence {
			t.Errorf("%s shows the machine as %s", r.name, m.Presence)
		}
	}
}

func TestFailoverToStreamingStandby(t *testing.T) {
	tier.BeforeRelease(t)
	slow(t)
	w := newWorld(t, pgtest.NewServer(t, pgtest.Options{}), longIntervalFlag)
	standby := must(w.db.Server.Standby())
	defer standby.Close()

	w.sql("ALTER SYSTEM SET synchronous_standby_names = '*'; SELECT pg_reload_conf();")
	w.await("synchronous replication", func() bool { return w.sql("SELECT sync_state FROM pg_stat_replication") == "sync" })

	// The DSN of c lists both servers. The DSNs of a and b have a single address, which is redirected to the standby.
	w.c.end(syscall.SIGTERM)
	w.write(w.c.dir+".dsn", w.db.DSN(standby.Addr, w.db.Server.Addr))
	w.c.start()
	tr := w.startTraffic()
	w.a.network.Redirect(standby.Addr)
	w.b.network.Redirect(standby.Addr)
	w.db.Server.Kill()
	w.a.answers(503)
	w.sheds()
	w.ok(standby.Promote())
	tr.finish()
	if w.a.status().StoreRolledBack {
		t.Error("a clean failover counts as a rollback")
	}
}

func TestFailoverToStandbyThatWasBehindIsNoticedAndReplayed(t *testing.T) {
	slow(t)
	w := newWorld(t, pgtest.NewServer(t, pgtest.Options{}))
	old, stolen := w.admit("old"), w.admit("stolen")

	standby := must(w.db.Server.Standby())
	defer standby.Close()

	w.ok(standby.Promote())
	lost := w.admit("lost")
	w.expect(200, w.url, w.owner.asks("DELETE "+wire.PathMachines+"/"+stolen.id, nil))
	w.await("the copy", func() bool { return strings.Contains(read(w.a.dir+".audit"), "machine.delete") })
	for _, r := range w.all {
		r.network.Redirect(standby.Addr)
	}

	w.db.Server.Kill()
	w.admit("new")
	w.admit("newer")

	for _, r := range w.all {
		w.expect(200, r.url, old.checkIn())
		w.await(r.name+" to list the machines of the standby", func() bool {
			return len(get[wire.Machines](w, r.url, w.owner.asks("GET "+wire.PathMachines, nil)).Machines) == 4
		})
	}

	w.b.shows("the store has lost entries")
	w.await("a new copy", func() bool { return strings.Contains(read(w.a.dir+".audit"), "plane.rollback") })
	if out := w.must(bin+"/planed", "recover-rollback", "--data", w.a.dir); !strings.Contains(out, "lost         "+lost.id) {
		t.Errorf("the report does not name the machine that was admitted in the lost time:\n%s", out)
	}

	w.expect(410, w.b.url, stolen.checkIn())
	w.a.end(syscall.SIGTERM)
	w.a.start()
	if w.a.status().StoreRolledBack {
		t.Error("the rollback is still reported after the recovery and a restart")
	}
}

func TestConnectionsBreakInTheMiddleOfStatements(t *testing.T) {
	tier.BeforeRelease(t)
	slow(t)
	w := newWorld(t, pgtest.NewDatabase(t), longIntervalFlag)
	tr := w.startTraffic()

	for _, fault := range []struct {
		text         string // only messages with this text are lost
		every, count int64
		// The last two faults can drop PostgreSQL's confirmation of a change that has succeeded.
	}{{"", 23, 150}, {"COMMIT\x00", 3, 40}, {"INSERT 0 1\x00", 3, 30}} {
		var seen atomic.Int64
		for _, r := range w.all {
			r.network.CutIf(func(_ bool, data []byte) bool {
				return bytes.Contains(data, []byte(fault.text)) && seen.Add(1)%fault.every == 0
			})
		}
		w.await("broken connections", func() bool { return seen.Load() > fault.every*fault.count })
	}

	for _, r := range w.all {
		r.network.Heal()
	}
	tr.finish()
}

func TestSerializationErrors(t *testing.T) {
	slow(t)
	w := newWorld(t, pgtest.NewDatabase(t), longIntervalFlag)
	failIf := func(condition string) {
		w.sql(`CREATE OR REPLACE FUNCTION conflict() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS
			'BEGIN IF ` + condition + ` THEN RAISE serialization_failure; END IF; RETURN NULL; END'`)
	}

	failIf("false")
	w.sql(`CREATE SEQUENCE writes; ALTER DATABASE ` + w.db.Name + ` SET default_transaction_isolation = serializable;
		SELECT format('CREATE TRIGGER conflict AFTER INSERT OR UPDATE ON %I.%I EXECUTE FUNCTION conflict()', schemaname, tablename)
		FROM pg_tables WHERE tableowner = 'fleet' \gexec`)
	tr := w.startTraffic()
	w.sql(disconnect)

	// The distance between two errors must be several times the writes of the longest transaction, which submits an
	// order. Otherwise each of its attempts can meet one.
	failIf("nextval(''writes'') % 41 = 0")
	w.await("many errors", func() bool { tr.flows(); return w.sql("SELECT last_value > 1100 FROM writes") == "t" })
	failIf("true")
	w.sheds()
	failIf("false")
	tr.finish()
}

func TestNoConnectionIsLeft(t *testing.T) {
	slow(t)
	w := newWorld(t, pgtest.NewDatabase(t), longIntervalFlag)
	for _, r := range w.all {
		r.end(syscall.SIGTERM)
		w.write(r.dir+".dsn", w.db.DSN()+"&pool_max_conns=2")
		r.start()
	}
	tr := w.startTraffic()

	// Lock a table, so that all connections in the pools end up waiting for the lock.
	holder := exec.CommandContext(t.Context(), filepath.Join(must(pgtest.Bin()), "psql"), "-X", w.db.DSN())
	input := must(holder.StdinPipe())
	w.ok(holder.Start())
	must(input.Write([]byte("BEGIN; LOCK machine;\n")))
	w.sheds()
	input.Close()
	w.ok(holder.Wait())
	tr.flows()

	// The server refuses connections, with the same error code as for max_connections.
	w.sql("ALTER DATABASE " + w.db.Name + " CONNECTION LIMIT 0;" + disconnect)
	w.sheds()
	w.sql("ALTER DATABASE " + w.db.Name + " CONNECTION LIMIT -1")
	tr.finish()
}

func TestClockOfDatabaseDoesNotMatter(t *testing.T) {
	slow(t)
	library, _ := filepath.Glob("/usr/lib/*/faketime/libfaketime.so.1")
	if len(library) == 0 {
		t.Skip("libfaketime is not installed")
	}

	for _, offset := range []string{"+3d", "-3d"} {
		t.Run(offset, func(t *testing.T) {
			db := pgtest.NewServer(t, pgtest.Options{Env: []string{"LD_PRELOAD=" + library[0], "FAKETIME=" + offset, "FAKETIME_DONT_FAKE_MONOTONIC=1"}})
			w := newWorld(t, db, longIntervalFlag)
			if w.sql("SELECT abs(current_date - date '"+time.Now().Format(time.DateOnly)+"') >= 2") != "t" {
				t.Fatal("the clock of the database is right")
			}
			w.startTraffic().finish()
			w.a.shows("b: serving", "c: serving")
		})
	}
}

func TestDiskOfDatabaseIsFull(t *testing.T) {
	slow(t)
	disk := must(os.MkdirTemp("/tmp", "full"))
	t.Cleanup(func() { os.Remove(disk) })
	if out, err := exec.Command("mount", "-t", "tmpfs", "-o", "size=160m", "tmpfs", disk).CombinedOutput(); err != nil {
		t.Skipf("cannot mount a small disk: %s", out)
	}
	t.Cleanup(func() { exec.Command("umount", "-l", disk).Run() })
	w := newWorld(t, pgtest.NewServer(t, pgtest.Options{Parent: disk}), longIntervalFlag)
	tr := w.startTraffic()
	fill := func() { exec.Command("dd", "if=/dev/zero", "of="+disk+"/ballast", "bs=1M", "count=160").Run() } // dd fails when the disk is full

	fill() // the tables cannot grow
	w.sheds()
	w.ok(os.Remove(disk + "/ballast"))
	tr.flows()

	fill() // the write-ahead log cannot grow, which stops PostgreSQL
	w.await("PostgreSQL to stop", func() bool {
		_, err := w.db.SQL("SELECT pg_switch_wal()")
		return err != nil
	})
	w.sheds()
	w.ok(os.Remove(disk + "/ballast"))
	w.ok(w.db.Server.Restart())
	tr.finish()
}
