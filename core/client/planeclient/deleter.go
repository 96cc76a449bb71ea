package planeclient

import (
	"context"
	"slices"
	"sync"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// Deleter batches concurrent Delete calls into one request. A Delete call leaves nothing queued: once it has
// returned, no further request is sent for its machine. All calls must use the same context.
type Deleter struct {
	client  *Client
	alone   chan struct{} // semaphore that limits concurrent single-machine requests
	sending sync.Mutex    // held while a batch is being sent
	mu      sync.Mutex    // guards the field "open"
	open    *deletions    // the batch that is still accepting IDs, or nil
}

// deletions is a batch of machines to delete in one request.
type deletions struct {
	ids    []string
	once   sync.Once
	answer wire.Deletions
	err    error
}

// Deleter returns a Deleter for one command.
func (c *Client) Deleter() *Deleter { return &Deleter{client: c, alone: make(chan struct{}, 16)} }

// Delete deletes a machine like Client.Delete, but may share one request with concurrent calls.
func (d *Deleter) Delete(ctx context.Context, id string) (wire.DeleteAnswer, error) {
	d.mu.Lock()
	if d.open == nil || len(d.open.ids) == wire.MaxDeletions {
		d.open = &deletions{}
	}
	group := d.open
	group.ids = append(group.ids, id)
	d.mu.Unlock()

	group.once.Do(func() { d.send(ctx, group) })
	if f := fault.Of(group.err); f != nil && f.Code != wire.CodeNotFound {
		return wire.DeleteAnswer{}, group.err
	}
	if i := slices.IndexFunc(group.answer.Deleted, func(a wire.DeleteAnswer) bool { return a.Machine == id }); i >= 0 {
		return group.answer.Deleted[i], nil
	}
	// Either the plane is too old for batches, or it refused to delete this machine. A separate request
	// deletes the machine or returns the reason for the refusal.
	d.alone <- struct{}{}
	defer func() { <-d.alone }()
	return d.client.Delete(ctx, id)
}

func (d *Deleter) send(ctx context.Context, group *deletions) {
	d.sending.Lock()
	defer d.sending.Unlock()

	d.mu.Lock()
	if d.open == group {
		d.open = nil
	}
	d.mu.Unlock()

	if group.err = ctx.Err(); group.err == nil {
		// An interrupt does not cancel the request, so that fleet can still report which machines were deleted.
		group.answer, group.err = request[wire.Deletions](context.WithoutCancel(ctx),
			d.client, "POST", wire.PathDeletions, wire.DeletionsRequest{Machines: group.ids})
	}
}
