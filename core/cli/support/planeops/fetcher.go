package planeops

import (
	"context"
	"sync"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/workstation/lookup"
)

// MachineFetcher returns the current record of a machine.
type MachineFetcher func(ctx context.Context, id string) (wire.Machine, error)

// NewMachineFetcher returns a fetcher for a command that polls the given machines. It is safe for concurrent use.
func NewMachineFetcher(client *planeclient.Client, machines []lookup.Machine) MachineFetcher {
	if len(machines) <= 1 {
		return client.Machine
	}

	cache := &machineCache{client: client, refreshDelays: backoff.Delays{First: FirstPollDelay, Limit: MaxPollDelay}}
	for _, m := range machines {
		cache.ids = append(cache.ids, m.ID)
	}

	return cache.machine
}

// machineCache caches the records of the selected machines. It fetches them all in one request, so that waiting for a
// thousand machines costs the plane no more than waiting for one. Calls within one interval share the response.
type machineCache struct {
	client *planeclient.Client
	ids    []string

	mu            sync.Mutex
	refreshDelays backoff.Delays // how long each response is used
	expiresAt     time.Time
	byID          map[string]wire.Machine
	lastFetchErr  error // the error of the last request
}

func (c *machineCache) machine(ctx context.Context, id string) (wire.Machine, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if !time.Now().Before(c.expiresAt) {
		byID, err := c.client.ResolveMachines(ctx, c.ids)
		if ctx.Err() != nil {
			return wire.Machine{}, ctx.Err()
		}
		c.byID = byID
		c.lastFetchErr = err
		c.expiresAt = time.Now().Add(c.refreshDelays.Next())
	}
	if c.lastFetchErr != nil {
		return wire.Machine{}, c.lastFetchErr
	}

	if m, ok := c.byID[id]; ok {
		return m, nil
	}

	return c.client.Machine(ctx, id) // not in the list: the machine was deleted
}
