package api

import (
	"slices"
	"sync"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

// removeMany handles POST /v1/deletions. Each deletion is authorized, audited and charged to the quota separately.
// The deletions run concurrently, so that the store commits them together.
func (a *API) removeMany(c *call, req wire.DeletionsRequest) error {
	if len(req.Machines) > wire.MaxDeletions || slices.ContainsFunc(req.Machines, func(id string) bool { return !wire.IsMachineID(id) }) {
		return bad("machines must be a list of at most %d machine IDs", wire.MaxDeletions)
	}

	unpaid := max(0, len(req.Machines)-requestCost(c.body))
	if wait := a.quota.take(unpaid, a.Store.CountMachines(), accounts(c.with, c.who)); wait > 0 {
		return &limitedError{wait, "rate limit exceeded: too many changes from this login session, key or user"}
	}

	// Run only one bulk deletion at a time, to leave room for check-ins in the store's queue.
	leave, err := a.slots.enter(c.ctx(), []share{{wire.PathDeletions, 1}})
	if err != nil {
		return err
	}

	deleted := make([]wire.DeleteAnswer, len(req.Machines))
	var group sync.WaitGroup
	for i, id := range req.Machines {
		group.Go(func() {
			if r, err := a.Store.Edit(c.ctx(), id, store.Change{By: c.by(), At: a.Now(), Delete: true}); err == nil {
				deleted[i] = wire.DeleteAnswer{Machine: r.ID, Name: r.Name, At: wire.Time{Time: r.Deleted.At}}
			}
		})
	}

	group.Wait()
	leave() // release the slot first, because the client may read the answer slowly
	return c.answer(wire.Deletions{Deleted: slices.DeleteFunc(deleted, func(d wire.DeleteAnswer) bool { return d.Machine == "" })})
}
