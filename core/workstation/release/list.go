package release

import (
	"context"
	"errors"

	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// ListIfAny is Book.Diagnose for all releases. It returns nothing if the user has no releases or may not read them.
func ListIfAny(ctx context.Context, client *batch.Client) (list []planner.Summary, err error) {
	if !mayHaveReleases(ctx, client) {
		return nil, nil
	}
	b, err := OpenToList(ctx, client)
	if b != nil {
		list, err = b.Diagnose(ctx)
	}
	if errors.Is(err, history.ErrNoTeamKey) {
		return nil, nil
	}
	return list, err
}

// List describes the releases that were read.
func (b *Book) List() ([]planner.Summary, error) {
	list := []planner.Summary{}
	for _, r := range b.releases {
		if err := r.CheckExists(); err != nil && planner.CheckNotAllLost(r) == nil {
			if b.named {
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

// Diagnose is like List, but also finds out why a sync would not help a machine. That may require downloading
// per-machine files.
func (b *Book) Diagnose(ctx context.Context) ([]planner.Summary, error) {
	list, err := b.List()
	for i := range list {
		r := b.Release(list[i].Name)
		planner.Diagnose(r, b.sender.setsOf(ctx, r), &list[i])
	}
	return list, err
}
