package release

import (
	"context"
	"errors"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/workstation/release/history"
)

// retryAfterFreeingSpace runs a step of a publication. If the depot is full, it frees what nothing needs, and runs the step again.
func (s *sender) retryAfterFreeingSpace(ctx context.Context, r *history.Release, v *history.Revision, step func() error) error {
	err := step()
	if !depot.IsFull(err) {
		return err
	}
	if err := s.freeDepotSpace(ctx, r, v); err != nil {
		s.client.Progress.Notef("fleet: cannot free space in the depot: %s", strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return step()
}

// freeDepotSpace makes room in the depot. It prunes releases down to history.MinGoodKept good versions, and deletes the files
// of batches that need no retry.
func (s *sender) freeDepotSpace(ctx context.Context, r *history.Release, v *history.Revision) error {
	failed := s.client.FreeFinishedTeamUploads(ctx, s.client.Depot)
	if v.FilesRevision == v.Number { // a rollback or promotion reuses older files, which pruning could delete
		failed = errors.Join(failed, s.shelf.Prune(ctx, r, history.MinGoodKept))
	}

	all, err := Open(ctx, s.client)
	if err != nil {
		return errors.Join(failed, err)
	}

	for _, other := range all.releases {
		if other.Name != r.Name {
			failed = errors.Join(failed, all.shelf.Prune(ctx, other, history.MinGoodKept))
		}
	}

	return failed
}
