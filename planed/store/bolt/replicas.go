package bolt

import (
	"context"
	"maps"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/planed/store"
)

// sharedRecords holds the records of the store.Replicas interface. Memory is sufficient, because a bbolt store
// has only one replica.
type sharedRecords struct {
	sync.Mutex
	byName map[string]store.Record
}

// Ping implements store.Replicas. It never fails: check-ins are recorded in memory even if the disk is full.
func (s *Store) Ping(context.Context) error { return nil }

// ListShared implements store.Replicas.
func (s *Store) ListShared(_ context.Context, prefix string) (found []store.Record, _ error) {
	s.shared.Lock()
	defer s.shared.Unlock()
	for name, r := range s.shared.byName {
		if strings.HasPrefix(name, prefix) {
			found = append(found, store.Record{Name: name, Revision: r.Revision, Value: r.Value})
		}
	}
	return found, nil
}

// PutShared implements store.Replicas.
func (s *Store) PutShared(_ context.Context, r store.Record) error {
	s.shared.Lock()
	defer s.shared.Unlock()
	if s.shared.byName[r.Name].Revision != r.Revision {
		return store.ErrChanged
	}
	if s.shared.byName == nil {
		s.shared.byName = map[string]store.Record{}
	}
	r.Revision++
	s.shared.byName[r.Name] = r
	return nil
}

// SweepShared implements store.Replicas.
func (s *Store) SweepShared(_ context.Context, now time.Time) error {
	s.shared.Lock()
	defer s.shared.Unlock()
	maps.DeleteFunc(s.shared.byName, func(_ string, r store.Record) bool { return !r.Expires.IsZero() && !r.Expires.After(now) })
	return nil
}
