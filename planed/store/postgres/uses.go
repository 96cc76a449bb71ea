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

// retiringUseBuffer buffers the use counts for retiring material until the next flush. For each kind of material, it
// has at most one entry per machine or API path.
type retiringUseBuffer struct {
	flushMu sync.Mutex // serializes flushes, so that all earlier uses are stored when a flush returns
	mu      sync.Mutex
	byKey   map[retiringUseKey]machine.RetiringUses
}

// retiringUseKey is the key of the "used" table. It identifies a machine or API path that used a retiring material.
type retiringUseKey struct {
	settingKind     string
	isAPIPath       bool
	machineIDOrPath string
}

func (u *retiringUseBuffer) add(k retiringUseKey, n int64, at time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.byKey == nil {
		u.byKey = map[retiringUseKey]machine.RetiringUses{}
	}
	old := u.byKey[k]
	u.byKey[k] = machine.RetiringUses{Count: old.Count + n, LastAt: timeFromMicros(max(unixMicros(at), unixMicros(old.LastAt)))}
}

func (u *retiringUseBuffer) addFromLazyWrites(notes []queuedLazyWrite) {
	for _, n := range notes {
		for i, used := range n.lazy.UsedRetiringSetting {
			if used {
				u.add(retiringUseKey{settingKind: kvstore.MaterialKinds[i], machineIDOrPath: n.machineID}, 1, n.at)
			}
		}
	}
}

// RecordRetiringUse implements store.SharedSettings.
func (s *Store) RecordRetiringUse(kind, id string, now time.Time) {
	s.retiringUses.add(retiringUseKey{kind, false, id}, 1, now)
}

// RecordRetiringUseByPath implements store.SharedSettings.
func (s *Store) RecordRetiringUseByPath(kind, path string, now time.Time) {
	s.retiringUses.add(retiringUseKey{kind, true, path}, 1, now)
}

// flushRetiringUses writes the buffered use counts. If the reply to a commit is lost, they may be added twice. This is
// safe: at worst, it delays a rotation.
func (s *Store) flushRetiringUses(ctx context.Context) (err error) {
	u := &s.retiringUses
	u.flushMu.Lock()
	defer u.flushMu.Unlock()

	u.mu.Lock()
	taken := u.byKey
	u.byKey = nil
	u.mu.Unlock()

	// All replicas write in the same order, which avoids deadlocks.
	sorted := slices.SortedFunc(maps.Keys(taken), func(a, b retiringUseKey) int {
		return cmp.Or(strings.Compare(a.settingKind, b.settingKind), strings.Compare(a.machineIDOrPath, b.machineIDOrPath))
	})
	for part := range slices.Chunk(sorted, 1000) {
		if err == nil {
			err = s.runTx(ctx, autocommitMode, func(t *tx) error {
				for _, k := range part {
					t.queueExec(`INSERT INTO used (kind, caller, who, n, at, round) VALUES ($1, $2, $3, $4, $5, `+retiringUseRoundSQL("$1")+`)
						ON CONFLICT (kind, caller, who) DO UPDATE SET round = greatest(used.round, excluded.round),
						n = excluded.n + CASE WHEN used.round < excluded.round THEN 0 ELSE used.n END,
						at = greatest(excluded.at, CASE WHEN used.round < excluded.round THEN 0 ELSE used.at END)`,
						k.settingKind, k.isAPIPath, []byte(k.machineIDOrPath), taken[k].Count, unixMicros(taken[k].LastAt))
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

// ResetRetiringUses increments the round number, which invalidates the existing counts. Deleting a row for each machine
// would hold the lock too long. Unflushed uses are added to the new round, which at worst delays the rotation.
func (t *tx) ResetRetiringUses(kind string) error {
	name := kvstore.Table("round:" + kind)
	t.SetCounter(name, t.Counter(name)+1)
	return t.firstErr
}

// retiringUseRoundSQL returns an SQL expression for the current round number of a kind of material (see ResetRetiringUses). Queries
// ignore rows from other rounds.
func retiringUseRoundSQL(kind string) string {
	return `coalesce((SELECT n FROM counter WHERE name = 'round:' || ` + kind + `::text), 0)`
}

// settingVersionColumn returns the column in the "machine" table that holds the given material's version.
func settingVersionColumn(kind string) string {
	return []string{"gate", "url", "trust"}[max(0, slices.Index(kvstore.MaterialKinds, kind))]
}

// TallyMachinesByVersion implements rotation.Store.
func (s *Store) TallyMachinesByVersion(ctx context.Context, kind string, moved func(int64) bool, leave []string) (n rotation.Tally, err error) {
	if err := s.flushRetiringUses(ctx); err != nil {
		return n, err
	}

	ids := [][]byte{}
	for _, id := range leave {
		ids = append(ids, []byte(id))
	}

	var version, count, last int64
	var left bool
	var machines int

	err = s.querySlowScan(ctx, `SELECT `+settingVersionColumn(kind)+`, id = ANY($2), count(*), coalesce(sum(n), 0)::bigint, coalesce(max(at), 0)
		FROM machine LEFT JOIN used ON kind = $1 AND caller = false AND who = id AND round = `+retiringUseRoundSQL("$1")+`
		WHERE deleted_at = 0 GROUP BY 1, 2`, args{kind, ids}, args{&version, &left, &machines, &count, &last}, func() error {
		kvstore.AddToRotationTally(&n, machines, moved(version), machine.RetiringUses{Count: count, LastAt: timeFromMicros(last)}, func() bool { return left })
		return nil
	})

	return n, err
}

// RetiringUsesByPath implements rotation.Store.
func (s *Store) RetiringUsesByPath(ctx context.Context, kind string) (all []rotation.RetiringPathUsage, err error) {
	if err := s.flushRetiringUses(ctx); err != nil {
		return nil, err
	}
	var path []byte
	var n, last int64
	err = s.query(ctx, `SELECT who, n, at FROM used WHERE kind = $1 AND caller = true AND round = `+retiringUseRoundSQL("$1")+` ORDER BY who`,
		args{kind}, args{&path, &n, &last}, func() error {
			all = append(all, rotation.RetiringPathUsage{Path: string(path), Uses: n, LastUseAt: timeFromMicros(last)})
			return nil
		})
	return all, err
}

// MachinesBehind implements rotation.Store.
func (s *Store) MachinesBehind(ctx context.Context, kind string, moved func(int64) bool, limit int) (ids []string, err error) {
	err = s.runTx(ctx, scanMode, func(t *tx) error {
		var versions []int64
		var id []byte
		t.query(`SELECT array_agg(DISTINCT `+settingVersionColumn(kind)+`) FROM machine WHERE deleted_at = 0`, nil, args{&versions}, nil)
		return t.query(`SELECT id FROM machine WHERE deleted_at = 0 AND `+settingVersionColumn(kind)+` = ANY($1) ORDER BY id LIMIT $2`,
			args{slices.DeleteFunc(versions, moved), limit}, args{&id}, func() error {
				ids = append(ids, string(id))
				return nil
			})
	})
	return ids, err
}

// UsesTrackedSince returns when the last outage ended. Use counts from before that time may be incomplete.
func (s *Store) UsesTrackedSince() time.Time { return s.Epoch().StoreOpenedAt }
