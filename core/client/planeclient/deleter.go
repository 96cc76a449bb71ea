package planeclient

import (
	"context"
	"slices"
	"sync"

	"fleet.example/fleet/core/protocol/wire"
)

// BatchDeleter batches concurrent Delete calls into one request. A Delete call leaves nothing queued: once it has
// returned, no further request is sent for its machine. All calls must use the same context.
type BatchDeleter struct {
	client             *Client
	singleRequestSlots chan struct{} // semaphore that limits concurrent single-machine requests
	sendMu             sync.Mutex    // held while a batch is being sent
	mu                 sync.Mutex    // guards pendingBatch
	pendingBatch       *deleteBatch  // the batch that is still accepting IDs, or nil
}

// deleteBatch is a batch of machines to delete in one request.
type deleteBatch struct {
	ids    []string
	once   sync.Once
	answer wire.Deletions
	err    error
}

// NewBatchDeleter returns a BatchDeleter for one command.
func (c *Client) NewBatchDeleter() *BatchDeleter {
	return &BatchDeleter{client: c, singleRequestSlots: make(chan struct{}, 16)}
}

// Delete deletes a machine like Client.Delete, but may share one request with concurrent calls.
func (d *BatchDeleter) Delete(ctx context.Context, id string) (wire.DeleteAnswer, error) {
	d.mu.Lock()
	if d.pendingBatch == nil || len(d.pendingBatch.ids) == wire.MaxDeletions {
		d.pendingBatch = &deleteBatch{}
	}
	group := d.pendingBatch
	group.ids = append(group.ids, id)
	d.mu.Unlock()

	group.once.Do(func() { d.send(ctx, group) })
	if group.err != nil {
		return wire.DeleteAnswer{}, group.err
	}
	if i := slices.IndexFunc(group.answer.Deleted, func(a wire.DeleteAnswer) bool { return a.Machine == id }); i >= 0 {
		return group.answer.Deleted[i], nil
	}
	// The plane refused to delete this machine. A separate request returns the reason.
	d.singleRequestSlots <- struct{}{}
	defer func() { <-d.singleRequestSlots }()
	return d.client.Delete(ctx, id)
}

func (d *BatchDeleter) send(ctx context.Context, group *deleteBatch) {
	d.sendMu.Lock()
	defer d.sendMu.Unlock()

	d.mu.Lock()
	if d.pendingBatch == group {
		d.pendingBatch = nil
	}
	d.mu.Unlock()

	if group.err = ctx.Err(); group.err == nil {
		// An interrupt does not cancel the request, so that fleet can still report which machines were deleted.
		group.answer, group.err = d.client.request[wire.Deletions](context.WithoutCancel(ctx),
			"POST", wire.PathDeletions, wire.DeletionsRequest{MachineIDs: group.ids})
	}
}
