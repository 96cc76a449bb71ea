package bolt

import (
	"context"

	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// Import adds new rows and their audit events in one transaction. It does not check permissions. It exists for
// benchmarks, where admitting a million machines one by one would take too long.
func (s *Store) Import(ctx context.Context, rows []*machine.Row, events []audit.Event) error {
	return s.submitToWriter(ctx, func(t *tx) error {
		for _, r := range rows {
			if t.Bucket(bucketMachine).Get([]byte(r.ID)) != nil {
				return store.ErrExists
			}
			t.AddMachine(r)
		}
		return t.AppendAudit(events...)
	})
}
