package bolt

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store/ledger"
)

// Tally counts how many machines have moved to the target version and how many are behind, ignoring deleted
// ones. It locks one shard at a time, for microseconds.
func (s *Store) Tally(_ context.Context, kind string, here func(int64) bool, leave []string) (n rotation.Tally, _ error) {
	uses := s.usesOf(kind)
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		for k, at := range sh.at {
			h := &sh.slabs[at/perSlab][at%perSlab]
			if h.Credential.Deleted {
				continue
			}
			ledger.Count(&n, 1, here(h.Holds(kind)), uses.of(h.index), func() bool { return slices.Contains(leave, idOf(k)) })
		}
		sh.mu.Unlock()
	}

	return n, nil
}

// Behind returns the IDs of machines that have not moved to the target version.
func (s *Store) Behind(ctx context.Context, kind string, moved func(int64) bool, limit int) ([]string, error) {
	var names []string
	full := errors.New("enough")
	err := s.EachMachine(ctx, func(r *machine.Row) error {
		if moved(r.Holds(kind)) {
			return nil
		}
		if len(names) == limit {
			return full
		}
		names = append(names, r.ID)
		return nil
	})
	if err != nil && !errors.Is(err, full) {
		return nil, err
	}

	return names, nil
}

// Since implements rotation.Store. It returns when the file was opened, because a crash may have lost usage
// counts from before then.
func (s *Store) Since() time.Time { return s.Epoch().Opened }

// replicas holds this process's rotation reports. They need not be persisted, because a bbolt store has no
// other replicas that could read them.
type replicas struct {
	mu sync.Mutex
	of map[string]rotation.Replica // by kind of material
}

// Report records which versions of a material a running plane accepts.
func (s *Store) Report(_ context.Context, r rotation.Replica) error {
	s.planes.mu.Lock()
	defer s.planes.mu.Unlock()
	if s.planes.of == nil {
		s.planes.of = map[string]rotation.Replica{}
	}
	s.planes.of[r.Kind] = r
	return nil
}

// Replicas returns this process's rotation report, unless it is older than "since". A bbolt store has no other
// replicas, because only one process can open the file.
func (s *Store) Replicas(_ context.Context, kind string, since time.Time) ([]rotation.Replica, error) {
	s.planes.mu.Lock()
	defer s.planes.mu.Unlock()
	if r, ok := s.planes.of[kind]; ok && !r.At.Before(since) {
		return []rotation.Replica{r}, nil
	}
	return nil, nil
}
