package release

import (
	"context"
	"errors"

	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// ListIfAny is Snapshot.ListWithSyncObstacles for all releases. It returns nothing if the user has no releases or may not
// read them.
func ListIfAny(ctx context.Context, client *batch.Client) (list []planner.Summary, err error) {
	if !mayHaveReleases(ctx, client) {
		return nil, nil
	}
	s, err := OpenForListing(ctx, client)
	if s != nil {
		list, err = s.ListWithSyncObstacles(ctx)
	}
	if errors.Is(err, history.ErrNoTeamKey) {
		return nil, nil
	}
	return list, err
}

// List describes the releases that were read.
func (s *Snapshot) List() ([]planner.Summary, error) {
	list := []planner.Summary{}
	for _, r := range s.releases {
		if err := r.CheckExists(); err != nil && planner.CheckNotAllLost(r) == nil {
			if s.openedByName {
				return nil, err
			}
			continue
		}
		sum, err := planner.Summarize(r)
		if err != nil {
			return nil, err
		}
		list = append(list, sum)
	}

	return list, nil
}

// ListWithSyncObstacles is like List, but also finds out why a sync would not help a machine. That may require downloading
// per-machine files.
func (s *Snapshot) ListWithSyncObstacles(ctx context.Context) ([]planner.Summary, error) {
	list, err := s.List()
	for i := range list {
		r := s.Release(list[i].Name)
		planner.AddSyncObstacles(r, s.sender.entrySetReader(ctx, r), &list[i])
	}
	return list, err
}
