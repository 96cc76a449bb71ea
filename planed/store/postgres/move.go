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

// State says whether a database holds a plane. Replicas serve a database only in the state "live".
type State string

// The states, in the order in which a database goes through them.
const (
	Empty    State = "empty"
	Arriving State = "arriving"
	Live     State = "live"
	Leaving  State = "leaving"
	Left     State = "left"
)

// Err returns nil if replicas can use a database in this state, and otherwise an error that says why not.
func (s State) Err() error {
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

// Status holds the state of a database, and a token that identifies the migration that set this state.
type Status struct {
	State State
	Token string
}

var errOtherMove = errors.New("another planed migrate changed the database")

// Database is a handle for packages migrate and restore. Unlike a Store, it works in any State.
type Database struct{ s *Store }

// Connect prepares the connections to a plane's database. "origin" identifies the plane.
func Connect(dsn secret.Text, origin string) (*Database, error) {
	s, err := connect(dsn, Options{Origin: origin, longTimeouts: true})
	if err != nil {
		return nil, err
	}
	s.anyState = true
	return &Database{s}, nil
}

// Close closes the connections.
func (d *Database) Close() { d.s.disconnect() }

// Dump implements kvstore.Dump.
func (d *Database) Dump(ctx context.Context, f func(kvstore.Item) error) error {
	return d.s.Dump(ctx, f)
}

// Status applies pending schema migrations and returns the status. In an empty database, it creates the tables
// only if "create" is true.
func (d *Database) Status(ctx context.Context, create bool) (Status, error) {
	if err := d.s.migrate(ctx, create); errors.Is(err, ErrEmpty) {
		return Status{State: Empty}, nil
	} else if err != nil {
		return Status{}, err
	}
	p, err := d.s.readPlane(ctx)
	return p.Status, err
}

// IsServing reports whether any replica is using the database. It waits up to five seconds for a heartbeat.
func (d *Database) IsServing(ctx context.Context) (serving bool, err error) {
	err = d.s.run(ctx, reading, func(t *tx) error {
		first, clock := t.readEpoch()
		for n := 0; n < int(roundTripTimeout/heartbeatInterval) && clock-first.beat < time.Minute.Microseconds() && !serving; n++ {
			time.Sleep(heartbeatInterval)
			e, _ := t.readEpoch()
			serving = e.beat != first.beat
		}
		return nil
	})
	return serving, err
}

// SetStatus changes the status if it still equals "from". It first waits for all replicas to finish the changes
// that are in progress.
func (d *Database) SetStatus(ctx context.Context, from, to Status) error {
	return d.runInStatus(ctx, locking, from, func(t *tx) error {
		t.plane.Status = to
		return nil
	})
}

func (d *Database) runInStatus(ctx context.Context, m txMode, want Status, f func(*tx) error) error {
	return d.s.runLocked(ctx, m, func(t *tx) error {
		if t.plane.Status != want {
			return errOtherMove
		}
		return f(t)
	})
}

var loading = txMode{begin: beginWrite, takesLock: true, timeout: 2 * time.Minute, idleTimeout: time.Minute}

// Load replaces the content of the database with a dump. The database must be in the state "arriving", with
// the given token.
func (d *Database) Load(ctx context.Context, token string, from kvstore.Dump) error {
	mine := Status{Arriving, token}
	err := d.runInStatus(ctx, loading, mine, func(t *tx) error {
		t.plane = planeRow{Status: mine, head: audit.Genesis}
		t.exec(`UPDATE plane SET origin = $1`, d.s.opts.Origin)
		// TRUNCATE would be faster, but distributed databases do not run it as part of a transaction.
		for name := range strings.FieldsSeq("machine seen audit record counter held renewal request used report shared") {
			t.exec(`DELETE FROM ` + name)
		}
		return nil
	})
	if err != nil {
		return err
	}

	var done loader
	err = from.InGroups(ctx, func(group []kvstore.Item) error {
		before := done
		return d.runInStatus(ctx, loading, mine, func(t *tx) error {
			done = before
			return done.load(t, group)
		})
	})
	if err != nil {
		return err
	}

	for _, table := range []table{machineTable, seenTable, auditTable, recordTable} {
		// Ignore the error: the database soon collects the statistics by itself.
		d.s.run(ctx, txMode{timeout: loading.timeout, unguarded: true}, func(t *tx) error { return t.exec(`ANALYZE ` + table.name) })
	}

	return nil
}

// loader carries one machine's order queue from one group of items to the next during Load, because a queue can be
// split across groups.
type loader struct {
	machine string
	queue   []order.QueueEntry
}

func (l *loader) load(t *tx, group []kvstore.Item) error {
	rows, usage := map[table][]args{}, map[string]int64{}
	queues := map[string][]order.QueueEntry{}
	var stopping [][]byte // machines that have a stop to fetch
	var recalled [][]byte // machines that have a question to answer

	add := func(to table, values args) { rows[to] = append(rows[to], values) }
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
		if id != l.machine {
			*l = loader{machine: id}
		}

		l.queue = append(l.queue, e)
		queues[id] = l.queue
		usage[e.Submitter] += e.Size
	}

	ctx, cancel := context.WithTimeout(t.ctx, t.mode.timeout)
	defer cancel()

	for table, values := range rows {
		if _, err := t.conn.CopyFrom(ctx, pgx.Identifier{table.name}, strings.Split(table.columns, ", "), pgx.CopyFromRows(values)); err != nil {
			return wrapDBError(err)
		}
	}

	for id, queue := range queues {
		t.SetQueueSummary(id, kvstore.SummarizeQueue(queue))
	}

	t.execLocked(`UPDATE machine SET announce = true WHERE id = ANY($1) AND claimed > 0`, stopping)
	t.execLocked(`UPDATE machine SET announce = true WHERE id = ANY($1)`, recalled)
	for submitter, size := range usage {
		t.AdjustUsage(submitter, size)
	}

	return nil
}

// loadItem converts an item to table rows, calls add() for each row, and updates the totals.
func (t *tx) loadItem(item kvstore.Item, add func(table, args)) error {
	switch key := string(item.Key); {
	case item.Table == kvstore.Facts && key == kvstore.FactAlive:
		t.exec(`UPDATE epoch SET beat = 0, opened = 0, down = 0, alive = $1`, binary.BigEndian.Uint64(item.Value))
	case item.Table == kvstore.Facts && key != kvstore.FactPruned:
		t.SetCounter(kvstore.Table(key), binary.BigEndian.Uint64(item.Value))
	case item.Table == kvstore.Audit:
		e, err := kvstore.DecodeEntry(item.Value)
		if err != nil {
			return err
		}
		add(auditTable, t.nextEntry(e, item.Value))
	case item.Table == kvstore.Machines:
		r, _, err := kvstore.DecodeMachine(key, item.Value)
		if err != nil {
			return err
		}
		if t.plane.machines++; r.Deleted != nil {
			t.CountDeletion()
		}
		add(machineTable, machineValues(r))
		add(seenTable, seenValues(r, item.LastCheckIn))
	case item.Table == kvstore.Requests:
		w, err := kvstore.DecodeRequest(item.Key, item.Value)
		if err != nil {
			return err
		}
		add(requestTable, requestValues(w))
	default:
		add(recordTable, args{string(item.Table), item.Key, notNull(item.Value)})
	}

	return nil
}
