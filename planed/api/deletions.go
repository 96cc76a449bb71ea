package api

import (
	"slices"
	"sync"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

// deleteMachines handles POST /v1/deletions. Each deletion is authorized, audited and charged to the quota separately.
// The deletions run concurrently, so that the store commits them together.
func (a *API) deleteMachines(c *call, req wire.DeletionsRequest) error {
	if len(req.MachineIDs) > wire.MaxDeletions || slices.ContainsFunc(req.MachineIDs, func(id string) bool { return !wire.IsMachineID(id) }) {
		return badRequestf("machines must be a list of at most %d machine IDs", wire.MaxDeletions)
	}

	unpaid := max(0, len(req.MachineIDs)-quotaCostOfBody(c.body))
	if wait := a.changeQuota.charge(unpaid, a.Store.CountMachines(), changeQuotaBuckets(c.credentialDigest, c.principal)); wait > 0 {
		return &rateLimitError{wait, "rate limit exceeded: too many changes from this login session, key or user"}
	}

	// Run only one bulk deletion at a time, to leave room for check-ins in the store's queue.
	leave, err := a.callerConcurrency.acquire(c.ctx(), []accountLimit{{wire.PathDeletions, 1}})
	if err != nil {
		return err
	}

	deleted := make([]wire.DeleteAnswer, len(req.MachineIDs))
	var group sync.WaitGroup
	for i, id := range req.MachineIDs {
		group.Go(func() {
			if r, err := a.Store.EditMachine(c.ctx(), id, store.MachineChange{By: c.requester(), At: a.Now(), Delete: true}); err == nil {
				deleted[i] = wire.DeleteAnswer{Machine: r.ID, Name: r.Name, At: wire.Time{Time: r.Deleted.At}}
			}
		})
	}

	group.Wait()
	leave() // release the slot first, because the client may read the answer slowly
	return c.respond(wire.Deletions{Deleted: slices.DeleteFunc(deleted, func(d wire.DeleteAnswer) bool { return d.Machine == "" })})
}
