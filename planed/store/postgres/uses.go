package postgres

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store/kvstore"
)

// useBuffer buffers the use counts for retiring material until the next flush. For each kind of material, it
// has at most one entry per machine or API path.
type useBuffer struct {
	flushMu sync.Mutex // serializes flushes, so that all earlier uses are stored when a flush returns
	mu      sync.Mutex
	byKey   map[useKey]machine.RetiringUses
}

// useKey is the key of the "used" table. It identifies a machine or API path that used a retiring material.
type useKey struct {
	kind    string
	isPath  bool
	subject string
}

func (u *useBuffer) add(k useKey, n int64, at time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.byKey == nil {
		u.byKey = map[useKey]machine.RetiringUses{}
	}
	old := u.byKey[k]
	u.byKey[k] = machine.RetiringUses{Count: old.Count + n, LastAt: timeOf(max(micros(at), micros(old.LastAt)))}
}

func (u *useBuffer) addLazyWrites(notes []queuedLazyWrite) {
	for _, n := range notes {
		for i, used := range n.lazy.UsedRetiring {
			if used {
				u.add(useKey{kind: kvstore.MaterialKinds[i], subject: n.id}, 1, n.at)
			}
		}
	}
}

// RecordMachineUse implements store.SharedSettings.
func (s *Store) RecordMachineUse(kind, id string, now time.Time) {
	s.uses.add(useKey{kind, false, id}, 1, now)
}

// RecordCallerUse implements store.SharedSettings.
func (s *Store) RecordCallerUse(kind, path string, now time.Time) {
	s.uses.add(useKey{kind, true, path}, 1, now)
}

// flushUses writes the buffered use counts. If the reply to a commit is lost, they may be added twice. This is
// safe: at worst, it delays a rotation.
func (s *Store) flushUses(ctx context.Context) (err error) {
	u := &s.uses
	u.flushMu.Lock()
	defer u.flushMu.Unlock()

	u.mu.Lock()
	taken := u.byKey
	u.byKey = nil
	u.mu.Unlock()

	// All replicas write in the same order, which avoids deadlocks.
	sorted := slices.SortedFunc(maps.Keys(taken), func(a, b useKey) int {
		return cmp.Or(strings.Compare(a.kind, b.kind), strings.Compare(a.subject, b.subject))
	})
	for part := range slices.Chunk(sorted, 1000) {
		if err == nil {
			err = s.run(ctx, reading, func(t *tx) error {
				for _, k := range part {
					t.exec(`INSERT INTO used (kind, caller, who, n, at, round) VALUES ($1, $2, $3, $4, $5, `+roundSQL("$1")+`)
						ON CONFLICT (kind, caller, who) DO UPDATE SET round = greatest(used.round, excluded.round),
						n = excluded.n + CASE WHEN used.round < excluded.round THEN 0 ELSE used.n END,
						at = greatest(excluded.at, CASE WHEN used.round < excluded.round THEN 0 ELSE used.at END)`,
						k.kind, k.isPath, []byte(k.subject), taken[k].Count, micros(taken[k].LastAt))
				}
				return nil
			})
		}
		if err != nil {
			for _, k := range part {
				u.add(k, taken[k].Count, taken[k].LastAt)
			}
		}
	}

	return err
}

// ResetUses increments the round number, which invalidates the existing counts. Deleting a row for each machine
// would hold the lock too long. Unflushed uses are added to the new round, which at worst delays the rotation.
func (t *tx) ResetUses(kind string) error {
	name := kvstore.Table("round:" + kind)
	t.SetCounter(name, t.Counter(name)+1)
	return t.err
}

// roundSQL returns an SQL expression for the current round number of a kind of material (see ResetUses). Queries
// ignore rows from other rounds.
func roundSQL(kind string) string {
	return `coalesce((SELECT n FROM counter WHERE name = 'round:' || ` + kind + `::text), 0)`
}

// versionColumn returns the column in the "machine" table that holds the given material's version.
func versionColumn(kind string) string {
	return []string{"gate", "url", "trust"}[max(0, slices.Index(kvstore.MaterialKinds, kind))]
}

// TallyMachines implements rotation.Store.
func (s *Store) TallyMachines(ctx context.Context, kind string, moved func(int64) bool, leave []string) (n rotation.Tally, err error) {
	if err := s.flushUses(ctx); err != nil {
		return n, err
	}

	ids := [][]byte{}
	for _, id := range leave {
		ids = append(ids, []byte(id))
	}

	var version, count, last int64
	var left bool
	var machines int

	err = s.slowQuery(ctx, `SELECT `+versionColumn(kind)+`, id = ANY($2), count(*), coalesce(sum(n), 0)::bigint, coalesce(max(at), 0)
		FROM machine LEFT JOIN used ON kind = $1 AND caller = false AND who = id AND round = `+roundSQL("$1")+`
		WHERE deleted_at = 0 GROUP BY 1, 2`, args{kind, ids}, args{&version, &left, &machines, &count, &last}, func() error {
		kvstore.AddToTally(&n, machines, moved(version), machine.RetiringUses{Count: count, LastAt: timeOf(last)}, func() bool { return left })
		return nil
	})

	return n, err
}

// UsageByPath implements rotation.Store.
func (s *Store) UsageByPath(ctx context.Context, kind string) (all []rotation.PathUsage, err error) {
	if err := s.flushUses(ctx); err != nil {
		return nil, err
	}
	var path []byte
	var n, last int64
	err = s.query(ctx, `SELECT who, n, at FROM used WHERE kind = $1 AND caller = true AND round = `+roundSQL("$1")+` ORDER BY who`,
		args{kind}, args{&path, &n, &last}, func() error {
			all = append(all, rotation.PathUsage{Path: string(path), Uses: n, LastUseAt: timeOf(last)})
			return nil
		})
	return all, err
}

// MachinesBehind implements rotation.Store.
func (s *Store) MachinesBehind(ctx context.Context, kind string, moved func(int64) bool, limit int) (ids []string, err error) {
	err = s.run(ctx, scanning, func(t *tx) error {
		var versions []int64
		var id []byte
		t.query(`SELECT array_agg(DISTINCT `+versionColumn(kind)+`) FROM machine WHERE deleted_at = 0`, nil, args{&versions}, nil)
		return t.query(`SELECT id FROM machine WHERE deleted_at = 0 AND `+versionColumn(kind)+` = ANY($1) ORDER BY id LIMIT $2`,
			args{slices.DeleteFunc(versions, moved), limit}, args{&id}, func() error {
				ids = append(ids, string(id))
				return nil
			})
	})
	return ids, err
}

// UsesTrackedSince returns when the last outage ended. Use counts from before that time may be incomplete.
func (s *Store) UsesTrackedSince() time.Time { return s.Epoch().OpenedAt }
