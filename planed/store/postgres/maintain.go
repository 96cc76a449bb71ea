package postgres

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"strings"
	"time"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
	"fleet.example/fleet/planed/store/kvstore"
)

// Stats implements store.Maintenance. While the database is unavailable, it returns the last known counts.
func (s *Store) Stats() store.Stats {
	st, now := &s.status, s.opts.Now()
	st.Lock()
	n, sized := st.cachedStats, st.dbSizeReadAt
	st.Unlock()

	// These queries are quick, so they do not use Store.queryStatsIfHealthy, which would make them wait behind slow list queries.
	ctx, err := context.Background(), st.heartbeatErr()
	lastKnown := n
	if err == nil {
		err = s.query(ctx, `SELECT machines, tombstones, audit_bytes, audit_seq + 1 - (SELECT coalesce(min(seq), 1) FROM audit),
			(SELECT count(*) FROM record WHERE kind = $1), (SELECT count(*) FROM record WHERE kind = $2) FROM plane`,
			args{kvstore.Persons, kvstore.Tokens}, args{&n.Machines, &n.Tombstones, &n.AuditBytes, &n.AuditEntries, &n.Persons, &n.Tokens}, nil)
	}
	if err == nil && now.Sub(sized).Abs() > time.Minute {
		s.query(ctx, `SELECT pg_database_size(current_database())`, nil, args{&n.SizeBytes}, nil) // not every database has this function
		sized = now
	}

	st.Lock()
	defer st.Unlock()

	if err != nil { // an outage must not look like an empty fleet
		n = lastKnown
		n.Machines = int(st.planeRow.machineCount)
	}
	st.cachedStats, st.dbSizeReadAt = n, sized
	n.QueuedWrites, n.LastFlush = len(s.ledgerUpdates.jobs), timeFromMicros(st.epoch.lastAliveMicros)
	if err == nil {
		err = st.hotUpdateResult.recentErr()
	}
	if err == nil {
		err = st.commitResult.recentErr()
	}
	if err != nil {
		n.WriteError = err.Error()
	}

	return n
}

// pruneExpired deletes expired records. It ignores errors, because every replica calls it again an hour later.
func (s *Store) pruneExpired(ctx context.Context, now time.Time) {
	if !s.opts.ClockJumpGuard.CheckClockTrusted(now) {
		return
	}

	s.DeleteExpired(ctx, now)
	s.exec(ctx, `DELETE FROM request WHERE expires <= $1`, unixMicros(now))
	s.exec(ctx, `DELETE FROM report WHERE at < $1`, unixMicros(now.Add(-24*time.Hour)))
	s.exec(ctx, `DELETE FROM renewal WHERE at < $1`, unixMicros(now.Add(-order.Retention)))

	for n := int64(pruneGroup); n == pruneGroup; {
		n, _ = kvstore.RunWithResult(ctx, s.submitUpdate, func(t *tx) (int64, error) {
			var ids [][]byte
			t.query(
				`SELECT array_agg(id) FROM (SELECT id FROM machine JOIN seen USING (id) WHERE deleted_at <> 0 AND deleted_at < $1 AND heard < $1 LIMIT $2) old`,
				args{unixMicros(now.Add(-kvstore.TombstoneTTL)), pruneGroup}, args{&ids}, nil)
			t.queueLockedWrite(`DELETE FROM machine WHERE id = ANY($1)`, ids)
			t.queueLockedWrite(`DELETE FROM seen WHERE id = ANY($1)`, ids)
			t.queueLockedWrite(`DELETE FROM used WHERE kind = ANY($2) AND caller = false AND who = ANY($1)`, ids, kvstore.MaterialKinds)
			t.planeRow.tombstoneCount -= int64(len(ids))
			return int64(len(ids)), nil
		})
	}
}

// Dump implements kvstore.DumpFunc. It reads a snapshot, so it does not block any replica.
func (s *Store) Dump(ctx context.Context, f func(kvstore.DumpItem) error) error {
	return s.runTx(ctx, dumpMode, func(t *tx) error {
		e, _ := t.readEpoch()
		if t.firstErr != nil {
			return t.firstErr
		}

		err := kvstore.DumpMetadata(t, uint64(e.lastAliveMicros), f)
		var item kvstore.DumpItem
		var seq uint64

		dump := func(table kvstore.Table, sql string, in, out args) {
			if item = (kvstore.DumpItem{Table: table}); err != nil {
				return
			}
			err = t.query(sql+` ORDER BY 1`, in, out, func() error {
				if table == kvstore.Audit {
					item.Key = kvstore.SeqKey(seq)
				}
				return f(item)
			})
		}

		dump(kvstore.Audit, `SELECT seq, entry FROM audit`, nil, args{&seq, &item.Value})
		dump(kvstore.Machines, `SELECT id, record, coalesce(heard, 0) FROM machine LEFT JOIN seen USING (id)`, nil, args{&item.Key, &item.Value, &item.LastCheckInMicros})
		dump(kvstore.Requests, `SELECT code, record FROM request`, nil, args{&item.Key, &item.Value})
		for _, table := range kvstore.Tables {
			dump(table, `SELECT key, value FROM record WHERE kind = $1`, args{table}, args{&item.Key, &item.Value})
		}

		return err
	})
}

// withBoltSnapshot copies one snapshot to a temporary bbolt file, and calls f with that file.
func (s *Store) withBoltSnapshot(ctx context.Context, f func(*os.File) error) error {
	file, err := durable.CreateTemp(s.opts.TempDir, "snapshot")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if err := bolt.BuildFromDump(ctx, file.Name(), "", s.Dump); err != nil {
		return err
	}
	return f(file)
}

// Backup writes a bbolt file, so that the backup format and the restore procedure are the same for all stores.
func (s *Store) Backup(ctx context.Context, w io.Writer) error {
	return s.withBoltSnapshot(ctx, func(file *os.File) error {
		_, err := io.Copy(w, file)
		return err
	})
}

// Verify checks the derived columns and totals that are specific to PostgreSQL. It then verifies the records as
// a restore would.
func (s *Store) Verify(ctx context.Context) (problems []string, err error) {
	err = s.runTx(ctx, dumpMode, func(t *tx) error {
		return t.verifyDerivedData(func(format string, a ...any) {
			if len(problems) < 100 {
				problems = append(problems, fmt.Sprintf(format, a...))
			}
		})
	})
	if err != nil || len(problems) > 0 {
		return problems, err
	}

	err = s.withBoltSnapshot(ctx, func(file *os.File) error {
		copied, err := bolt.Open(file.Name(), bolt.Options{Offline: true, SkipLoadingMachines: true})
		if damage, ok := errors.AsType[*store.DamagedError](err); ok {
			problems = []string{damage.Problem}
			return nil
		} else if err != nil {
			return err
		}
		defer copied.Close()
		problems, err = copied.Verify(ctx)
		return err
	})

	return problems, err
}

// verifyDerivedData compares the derived columns and the totals with the records.
func (t *tx) verifyDerivedData(say func(string, ...any)) error {
	var id, record []byte
	var seen bool
	var machines, tombstones, queued, n int64
	out := args{&id, &record, &seen, &n}
	for _, v := range machineInsertArgs(new(machine.Row))[1:] {
		out = append(out, reflect.New(reflect.TypeOf(v)).Interface())
	}

	t.query(`SELECT id, record, turn IS NOT NULL, waiting + claimed, `+machineColumns+` FROM machine LEFT JOIN seen USING (id)`, nil, out, func() error {
		r, _, err := kvstore.DecodeMachine(string(id), record)
		if err != nil {
			say("machine: %s", err)
			return nil
		}

		queued += n
		if r.Deleted == nil {
			machines++
		} else {
			tombstones++
		}

		if !seen {
			say("machine %s has no row in the \"seen\" table", id)
		}

		want, names := machineInsertArgs(r)[1:], strings.Split(machineColumns, ", ")
		for i, name := range names[:len(names)-1] {
			if !reflect.DeepEqual(reflect.ValueOf(out[4+i]).Elem().Interface(), want[i]) {
				say("the column %s of machine %s contradicts its record", name, id)
			}
		}

		return nil
	})

	if p := t.planeRow; p.machineCount != machines || p.tombstoneCount != tombstones {
		say("the recorded totals are %d machines and %d tombstones, but the actual totals are %d and %d", p.machineCount, p.tombstoneCount, machines, tombstones)
	}
	t.query(`SELECT count(*) FROM record WHERE kind = $1`, args{kvstore.OpenOrders}, args{&n}, nil)
	if n != queued {
		say("the per-machine counts add up to %d unfinished orders, but the queues have %d", queued, n)
	}

	last := audit.Genesis
	t.query(`SELECT entry FROM audit ORDER BY seq DESC LIMIT 1`, nil, args{&record}, func() error {
		e, err := kvstore.DecodeAuditEntry(record)
		last = audit.HeadAt(e)
		return err
	})

	if last != t.planeRow.auditHead {
		say("the audit log does not end with its recorded head, entry %d", t.planeRow.auditHead.Seq)
	}

	return t.firstErr
}
