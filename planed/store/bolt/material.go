package bolt

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store/kvstore"
)

// TallyMachinesByVersion counts how many machines have moved to the target version and how many are behind, ignoring deleted
// ones. It locks one shard at a time, for microseconds.
func (s *Store) TallyMachinesByVersion(_ context.Context, kind string, here func(int64) bool, leave []string) (n rotation.Tally, _ error) {
	uses := s.useTrackerFor(kind)
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		for k, at := range sh.positionByKey {
			h := &sh.slabs[at/rowsPerSlab][at%rowsPerSlab]
			if h.Credential.Deleted {
				continue
			}
			kvstore.AddToRotationTally(&n, 1, here(h.SettingVersion(kind)), uses.usesForSlot(h.slot), func() bool { return slices.Contains(leave, idOf(k)) })
		}
		sh.mu.Unlock()
	}

	return n, nil
}

// MachinesBehind returns the IDs of machines that have not moved to the target version.
func (s *Store) MachinesBehind(ctx context.Context, kind string, moved func(int64) bool, limit int) ([]string, error) {
	var names []string
	full := errors.New("enough")
	err := s.EachMachine(ctx, func(r *machine.Row) error {
		if moved(r.MaterialVersion(kind)) {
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

// UsesTrackedSince implements rotation.Store. It returns when the file was opened, because a crash may have lost usage
// counts from before then.
func (s *Store) UsesTrackedSince() time.Time { return s.Epoch().StoreOpenedAt }

// replicaReports holds this process's rotation reports. They need not be persisted, because a bbolt store has no
// other replicas that could read them.
type replicaReports struct {
	mu     sync.Mutex
	byKind map[string]rotation.ReplicaReport // by kind of material
}

// SaveReplicaReport records which versions of a material a running plane accepts.
func (s *Store) SaveReplicaReport(_ context.Context, r rotation.ReplicaReport) error {
	s.rotationReports.mu.Lock()
	defer s.rotationReports.mu.Unlock()
	if s.rotationReports.byKind == nil {
		s.rotationReports.byKind = map[string]rotation.ReplicaReport{}
	}
	s.rotationReports.byKind[r.SettingKind] = r
	return nil
}

// ReplicaReports returns this process's rotation report, unless it is older than "since". A bbolt store has no other
// replicas, because only one process can open the file.
func (s *Store) ReplicaReports(_ context.Context, kind string, since time.Time) ([]rotation.ReplicaReport, error) {
	s.rotationReports.mu.Lock()
	defer s.rotationReports.mu.Unlock()
	if r, ok := s.rotationReports.byKind[kind]; ok && !r.At.Before(since) {
		return []rotation.ReplicaReport{r}, nil
	}
	return nil, nil
}
