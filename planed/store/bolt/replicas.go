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
	byName map[string]store.SharedRecord
}

// Ping implements store.Replicas. It never fails: check-ins are recorded in memory even if the disk is full.
func (s *Store) Ping(context.Context) error { return nil }

// ListShared implements store.Replicas.
func (s *Store) ListShared(_ context.Context, prefix string) (found []store.SharedRecord, _ error) {
	s.sharedRecords.Lock()
	defer s.sharedRecords.Unlock()
	for name, r := range s.sharedRecords.byName {
		if strings.HasPrefix(name, prefix) {
			found = append(found, store.SharedRecord{Name: name, Revision: r.Revision, Value: r.Value})
		}
	}
	return found, nil
}

// PutShared implements store.Replicas.
func (s *Store) PutShared(_ context.Context, r store.SharedRecord) error {
	s.sharedRecords.Lock()
	defer s.sharedRecords.Unlock()
	if s.sharedRecords.byName[r.Name].Revision != r.Revision {
		return store.ErrChanged
	}
	if s.sharedRecords.byName == nil {
		s.sharedRecords.byName = map[string]store.SharedRecord{}
	}
	r.Revision++
	s.sharedRecords.byName[r.Name] = r
	return nil
}

// SweepShared implements store.Replicas.
func (s *Store) SweepShared(_ context.Context, now time.Time) error {
	s.sharedRecords.Lock()
	defer s.sharedRecords.Unlock()
	maps.DeleteFunc(s.sharedRecords.byName, func(_ string, r store.SharedRecord) bool { return !r.Expires.IsZero() && !r.Expires.After(now) })
	return nil
}
