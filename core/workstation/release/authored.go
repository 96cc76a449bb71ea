package release

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/workstation/release/history"
)

// WorkOf is history.Release.WorkOf for all releases.
func (s *Snapshot) WorkOf(keys ...string) (list []history.Authored) {
	for _, r := range s.releases {
		list = append(list, r.WorkOf(keys)...)
	}
	return list
}

// KeepGood makes the caller the author of the good versions that depend on these keys, so that removing the keys does
// not put those versions on hold. It works before or after the removal. It skips a version whose command its author was
// never allowed to run.
func (s *Snapshot) KeepGood(ctx context.Context, keys ...string) (steps []Step, failed error) {
	for _, r := range s.releases {
		revisions := r.GoodWorkOf(keys)
		if len(revisions) == 0 {
			continue
		}
		var done []Step
		err := cmp.Or(s.requireAdmin(r), r.CheckComplete())
		if err == nil {
			done, err = s.adopt(ctx, r, revisions, keys)
		}
		steps = append(steps, done...)
		failed = cmp.Or(failed, err)
	}

	return steps, failed
}
