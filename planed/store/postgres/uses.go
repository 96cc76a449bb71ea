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
	"fleet.example/fleet/planed/store/ledger"
)

// uses collects the uses of retiring material until the next flush. It has at most one entry for each kind and
// machine or API path.
type uses struct {
	flushing sync.Mutex // so that a count that follows a flush sees all earlier uses
	mu       sync.Mutex
	by       map[user]machine.Uses
}

// user is the key of the table used.
type user struct {
	kind   string
	caller bool
	who    string
}

func (u *uses) add(k user, n int64, at time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.by == nil {
		u.by = map[user]machine.Uses{}
	}
	old := u.by[k]
	u.by[k] = machine.Uses{Count: old.Count + n, Last: timeOf(max(micros(at), micros(old.Last)))}
}

func (u *uses) note(notes []note) {
	for _, n := range notes {
		for i, used := range n.trace.Used {
			if used {
				u.add(user{kind: ledger.Kinds[i], who: n.id}, 1, n.at)
			}
		}
	}
}

// MachineUsed implements store.Material.
func (s *Store) MachineUsed(kind, id string, now time.Time) {
	s.uses.add(user{kind, false, id}, 1, now)
}

// CallerUsed implements store.Material.
func (s *Store) CallerUsed(kind, path string, now time.Time) {
	s.uses.add(user{kind, true, path}, 1, now)
}

// flushUses writes the collected uses. If the answer to a commit is lost, it counts them twice, which can only
// delay a rotation.
func (s *Store) flushUses(ctx context.Context) (err error) {
	u := &s.uses
	u.flushing.Lock()
	defer u.flushing.Unlock()
	u.mu.Lock()
	taken := u.by
	u.by = nil
	u.mu.Unlock()
	// All replicas write in the same order, which avoids deadlocks.
	sorted := slices.SortedFunc(maps.Keys(taken), func(a, b user) int { return cmp.Or(strings.Compare(a.kind, b.kind), strings.Compare(a.who, b.who)) })
	for part := range slices.Chunk(sorted, 1000) {
		if err == nil {
			err = s.run(ctx, reading, func(t *tx) error {
				for _, k := range part {
					t.exec(`INSERT INTO used (kind, caller, who, n, at) VALUES ($1, $2, $3, $4, $5)
						ON CONFLICT (kind, caller, who) DO UPDATE SET n = used.n + excluded.n, at = greatest(used.at, excluded.at)`,
						k.kind, k.caller, []byte(k.who), taken[k].Count, micros(taken[k].Last))
				}
				return nil
			})
		}
		if err != nil {
			for _, k := range part {
				u.add(k, taken[k].Count, taken[k].Last)
			}
		}
	}
	return err
}

// ResetUses does not reach the uses that are not flushed yet. They count for the next retiring version, which can
// only delay its rotation.
func (t *tx) ResetUses(kind string) error { return t.write(`DELETE FROM used WHERE kind = $1`, kind) }

// heldColumn returns the column of machine that has the version of a material.
func heldColumn(kind string) string {
	return []string{"gate", "url", "trust"}[max(0, slices.Index(ledger.Kinds, kind))]
}

// versions returns the number of machines, and the versions that they hold although moved refuses them.
func (t *tx) versions(kind string, moved func(int64) bool) (all int, behind []int64) {
	var version int64
	var n int
	t.query(`SELECT `+heldColumn(kind)+`, count(*) FROM machine WHERE deleted_at = 0 GROUP BY 1 ORDER BY 1`, nil, args{&version, &n}, func() error {
		if all += n; !moved(version) {
			behind = append(behind, version)
		}
		return nil
	})
	return all, behind
}

// counting runs f after a flush of the uses. While the database is gone, it fails at once.
func (s *Store) counting(f func(*tx) error) error {
	if err := s.status.reachable(); err != nil {
		return err
	}
	if err := s.flushUses(context.Background()); err != nil {
		return err
	}
	return s.run(context.Background(), scanning, f)
}

// Tally implements rotation.Store. If the database fails, it reports a machine that has just used the retiring
// version, so that no rotation advances.
func (s *Store) Tally(kind string, moved func(int64) bool, left func(string) bool) (n rotation.Tally) {
	err := s.counting(func(t *tx) error {
		all, versions := t.versions(kind, moved)
		var id []byte
		var behind bool
		var count, last int64
		is := heldColumn(kind) + ` = ANY($2)`
		err := t.query(`SELECT id, `+is+`, coalesce(n, 0), coalesce(at, 0) FROM machine LEFT JOIN used ON kind = $1 AND caller = false AND who = id
			WHERE deleted_at = 0 AND (`+is+` OR n > 0)`, args{kind, append([]int64{}, versions...)}, args{&id, &behind, &count, &last}, func() error {
			ledger.Count(&n, !behind, machine.Uses{Count: count, Last: timeOf(last)}, func() bool { return left(string(id)) })
			return nil
		})
		n.Moved, n.All = n.Moved+all-n.All, all
		return err
	})
	if err != nil {
		return rotation.Tally{All: s.CountMachines(), Behind: 1, Last: s.opts.Now()}
	}
	return n
}

// Callers implements rotation.Store. If the database fails, it reports a use, as Tally does.
func (s *Store) Callers(kind string) []rotation.Caller {
	all := []rotation.Caller{}
	err := s.counting(func(t *tx) error {
		var path []byte
		var n, last int64
		return t.query(`SELECT who, n, at FROM used WHERE kind = $1 AND caller = true ORDER BY who`, args{kind}, args{&path, &n, &last}, func() error {
			all = append(all, rotation.Caller{Path: string(path), Uses: n, Last: timeOf(last)})
			return nil
		})
	})
	if err != nil {
		return []rotation.Caller{{Path: "unknown", Uses: 1, Last: s.opts.Now()}}
	}
	return all
}

// Behind implements rotation.Store.
func (s *Store) Behind(ctx context.Context, kind string, moved func(int64) bool, limit int) (ids []string, err error) {
	err = s.run(ctx, scanning, func(t *tx) error {
		_, versions := t.versions(kind, moved)
		var id []byte
		return t.query(`SELECT id FROM machine WHERE deleted_at = 0 AND `+heldColumn(kind)+` = ANY($1) ORDER BY id LIMIT $2`, args{versions, limit}, args{&id}, func() error {
			ids = append(ids, string(id))
			return nil
		})
	})
	return ids, err
}

// Since returns the end of the last outage. Earlier uses may be lost.
func (s *Store) Since() time.Time { return s.Epoch().Opened }
