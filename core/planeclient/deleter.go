package planeclient

import (
	"context"
	"slices"
	"sync"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/wire"
)

// Deleter combines the deletions that wait at the same time into one request. It sends an ID only
// while a call of Delete waits for it. All calls must use the same context.
type Deleter struct {
	client  *Client
	alone   chan struct{} // has one element for each running request about a single machine
	sending sync.Mutex    // held during a combined request
	mu      sync.Mutex    // guards open
	open    *deletions    // the group that further IDs join, or nil
}

// deletions is one combined request.
type deletions struct {
	ids    []string
	once   sync.Once
	answer wire.Deletions
	err    error
}

// Deleter returns a Deleter for one command.
func (c *Client) Deleter() *Deleter { return &Deleter{client: c, alone: make(chan struct{}, 16)} }

// Delete is like Client.Delete.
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
	// The plane is older, or it has refused this deletion and now says why.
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
		// An interrupt does not cancel the request, so that fleet can say which machines are deleted.
		group.answer, group.err = ask[wire.Deletions](context.WithoutCancel(ctx), d.client, "POST", wire.PathDeletions, wire.DeletionsRequest{Machines: group.ids})
	}
}
