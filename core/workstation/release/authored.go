package release

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/workstation/release/history"
)

// VersionsDependingOn is history.Release.VersionsDependingOnKeys for all releases.
func (s *Snapshot) VersionsDependingOn(keys ...string) (list []history.KeyDependency) {
	for _, r := range s.releases {
		list = append(list, r.VersionsDependingOnKeys(keys)...)
	}
	return list
}

// AdoptGoodVersions makes the caller the author of the good versions that depend on these keys, so that removing the keys does
// not put those versions on hold. It works before or after the removal. It skips a version whose command its author was
// never allowed to run.
func (s *Snapshot) AdoptGoodVersions(ctx context.Context, keys ...string) (steps []SyncResult, failed error) {
	for _, r := range s.releases {
		revisions := r.AdoptableRevisions(keys)
		if len(revisions) == 0 {
			continue
		}
		var done []SyncResult
		err := cmp.Or(s.requireAdmin(r), r.CheckNoBlockingGap())
		if err == nil {
			done, err = s.adoptRevisionsAndSync(ctx, r, revisions, keys)
		}
		steps = append(steps, done...)
		if failed == nil {
			failed = err
		}
	}

	return steps, failed
}
