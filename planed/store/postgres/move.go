package postgres

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store/kvstore"
)

// MigrationState says whether a database holds a plane. Replicas serve a database only in the state "live".
type MigrationState string

// The states, in the order in which a database goes through them.
const (
	Empty    MigrationState = "empty"
	Arriving MigrationState = "arriving"
	Live     MigrationState = "live"
	Leaving  MigrationState = "leaving"
	Left     MigrationState = "left"
)

// Err returns nil if replicas can use a database in this state, and otherwise an error that says why not.
func (s MigrationState) Err() error {
	switch s {
	case Live:
		return nil
	case Empty:
		return ErrEmpty
	case Left:
		return ErrRetired
	}
	return ErrMoving
}

// MigrationStatus holds the state of a database, and a token that identifies the migration that set this state.
type MigrationStatus struct {
	State          MigrationState
	MigrationToken string
}

var errOtherMove = errors.New("another planed migrate changed the database")

// MigrationDB is a handle for packages storemove and restore. Unlike a Store, it works in any MigrationState.
type MigrationDB struct{ store *Store }

// Connect prepares the connections to a plane's database. "origin" identifies the plane.
func Connect(dsn secret.Text, origin string) (*MigrationDB, error) {
	s, err := newUnconnectedStore(dsn, Options{PlaneIdentity: origin, longTimeouts: true})
	if err != nil {
		return nil, err
	}
	s.ignoreMigrationState = true
	return &MigrationDB{s}, nil
}

// Close closes the connections.
func (d *MigrationDB) Close() { d.store.stopAndClosePools() }

// Dump implements kvstore.DumpFunc.
func (d *MigrationDB) Dump(ctx context.Context, f func(kvstore.DumpItem) error) error {
	return d.store.Dump(ctx, f)
}

// UpgradeSchemaAndGetStatus applies pending schema migrations and returns the status. In an empty database, it creates the tables
// only if "create" is true.
func (d *MigrationDB) UpgradeSchemaAndGetStatus(ctx context.Context, create bool) (MigrationStatus, error) {
	if err := d.store.migrateSchema(ctx, create); errors.Is(err, ErrEmpty) {
		return MigrationStatus{State: Empty}, nil
	} else if err != nil {
		return MigrationStatus{}, err
	}
	p, err := d.store.readPlaneRow(ctx)
	return p.MigrationStatus, err
}

// HasLiveReplica reports whether any replica is using the database. It waits up to five seconds for a heartbeat.
func (d *MigrationDB) HasLiveReplica(ctx context.Context) (serving bool, err error) {
	err = d.store.runTx(ctx, autocommitMode, func(t *tx) error {
		first, clock := t.readEpoch()
		for n := 0; n < int(roundTripTimeout/heartbeatInterval) && clock-first.beatDBClockMicros < time.Minute.Microseconds() && !serving; n++ {
			time.Sleep(heartbeatInterval)
			e, _ := t.readEpoch()
			serving = e.beatDBClockMicros != first.beatDBClockMicros
		}
		return nil
	})
	return serving, err
}

// CompareAndSetStatus changes the status if it still equals "from". It first waits for all replicas to finish the changes
// that are in progress.
func (d *MigrationDB) CompareAndSetStatus(ctx context.Context, from, to MigrationStatus) error {
	return d.runIfStatus(ctx, ledgerLockMode, from, func(t *tx) error {
		t.planeRow.MigrationStatus = to
		return nil
	})
}

func (d *MigrationDB) runIfStatus(ctx context.Context, m txMode, want MigrationStatus, f func(*tx) error) error {
	return d.store.runWithLedgerLock(ctx, m, func(t *tx) error {
		if t.planeRow.MigrationStatus != want {
			return errOtherMove
		}
		return f(t)
	})
}

var loadMode = txMode{beginSQL: beginWrite, takesLedgerLock: true, roundTripTimeout: 2 * time.Minute, idleTimeout: time.Minute}

// ReplaceWithDump replaces the content of the database with a dump. The database must be in the state "arriving", with
// the given token.
func (d *MigrationDB) ReplaceWithDump(ctx context.Context, token string, from kvstore.DumpFunc) error {
	mine := MigrationStatus{Arriving, token}
	err := d.runIfStatus(ctx, loadMode, mine, func(t *tx) error {
		t.planeRow = planeRow{MigrationStatus: mine, auditHead: audit.Genesis}
		t.queueExec(`UPDATE plane SET origin = $1`, d.store.opts.PlaneIdentity)
		// TRUNCATE would be faster, but distributed databases do not run it as part of a transaction.
		for name := range strings.FieldsSeq("machine seen audit record counter held renewal request used report shared") {
			t.queueExec(`DELETE FROM ` + name)
		}
		return nil
	})
	if err != nil {
		return err
	}

	var done dumpLoader
	err = from.InGroups(ctx, func(group []kvstore.DumpItem) error {
		before := done
		return d.runIfStatus(ctx, loadMode, mine, func(t *tx) error {
			done = before
			return done.loadGroup(t, group)
		})
	})
	if err != nil {
		return err
	}

	for _, table := range []insertTable{machineTable, seenTable, auditTable, recordTable} {
		// Ignore the error: the database soon collects the statistics by itself.
		d.store.runTx(ctx, txMode{roundTripTimeout: loadMode.roundTripTimeout, skipPlaneCheck: true}, func(t *tx) error {
			return t.queueExec(`ANALYZE ` + table.name)
		})
	}

	return nil
}

// dumpLoader carries one machine's order queue from one group of items to the next during ReplaceWithDump, because a queue can be
// split across groups.
type dumpLoader struct {
	currentMachineID  string
	currentOrderQueue []order.QueueEntry
}

func (l *dumpLoader) loadGroup(t *tx, group []kvstore.DumpItem) error {
	rows, usage := map[insertTable][]args{}, map[string]int64{}
	queues := map[string][]order.QueueEntry{}
	var stopping [][]byte // machines that have a stop to fetch
	var recalled [][]byte // machines that have a question to answer

	add := func(to insertTable, values args) { rows[to] = append(rows[to], values) }
	for _, item := range group {
		if err := t.loadItem(item, add); err != nil {
			return err
		}
		if item.Table == kvstore.OrderStops {
			stopping = append(stopping, item.Key[:max(0, len(item.Key)-8)])
		}
		if item.Table == kvstore.Recalls {
			recalled = append(recalled, item.Key[:max(0, len(item.Key)-8)])
		}

		if item.Table != kvstore.OpenOrders {
			continue
		}

		id, e, err := kvstore.DecodeOpenOrder(item.Key, item.Value)
		if err != nil {
			return err
		}
		if id != l.currentMachineID {
			*l = dumpLoader{currentMachineID: id}
		}

		l.currentOrderQueue = append(l.currentOrderQueue, e)
		queues[id] = l.currentOrderQueue
		usage[e.Submitter] += e.Size
	}

	ctx, cancel := context.WithTimeout(t.ctx, t.mode.roundTripTimeout)
	defer cancel()

	for table, values := range rows {
		if _, err := t.conn.CopyFrom(ctx, pgx.Identifier{table.name}, strings.Split(table.columnList, ", "), pgx.CopyFromRows(values)); err != nil {
			return wrapDBError(err)
		}
	}

	for id, queue := range queues {
		t.SetQueueSummary(id, kvstore.SummarizeQueue(queue))
	}

	t.queueLockedWrite(`UPDATE machine SET announce = true WHERE id = ANY($1) AND claimed > 0`, stopping)
	t.queueLockedWrite(`UPDATE machine SET announce = true WHERE id = ANY($1)`, recalled)
	for submitter, size := range usage {
		t.AdjustQueueUsage(submitter, size)
	}

	return nil
}

// loadItem converts an item to table rows, calls add() for each row, and updates the totals.
func (t *tx) loadItem(item kvstore.DumpItem, add func(insertTable, args)) error {
	switch key := string(item.Key); {
	case item.Table == kvstore.Facts && key == kvstore.FactAlive:
		t.queueExec(`UPDATE epoch SET beat = 0, opened = 0, down = 0, alive = $1`, binary.BigEndian.Uint64(item.Value))
	case item.Table == kvstore.Facts && key != kvstore.FactPruned:
		t.SetCounter(kvstore.Table(key), binary.BigEndian.Uint64(item.Value))
	case item.Table == kvstore.Audit:
		e, err := kvstore.DecodeAuditEntry(item.Value)
		if err != nil {
			return err
		}
		add(auditTable, t.advanceAuditHead(e, item.Value))
	case item.Table == kvstore.Machines:
		r, _, err := kvstore.DecodeMachine(key, item.Value)
		if err != nil {
			return err
		}
		t.planeRow.machineCount++
		if r.Deleted != nil {
			t.CountMachineDeletion()
		}
		add(machineTable, machineInsertArgs(r))
		add(seenTable, seenInsertArgs(r, item.LastCheckInMicros))
	case item.Table == kvstore.Requests:
		w, err := kvstore.DecodeEnrollRequest(item.Key, item.Value)
		if err != nil {
			return err
		}
		add(requestTable, requestInsertArgs(w))
	default:
		add(recordTable, args{string(item.Table), item.Key, emptyIfNil(item.Value)})
	}

	return nil
}
