package planeclient

import (
	"context"
	"net/url"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// eventBytes is the memory for an event or a similar item, without its texts.
const eventBytes = 256

func coverageBytes(c wire.EventCoverage) int {
	size := eventBytes + len(c.AgentVersion)
	for release, version := range c.VersionByRelease {
		size += eventBytes + len(release) + len(version)
	}
	return size
}

// Events returns the events of the plane and of the machines with these IDs that have not ended before "since". The
// result's CoverageByMachine is nil if a replica of the plane is too old to send it.
func (c *Client) Events(ctx context.Context, ids []string, since time.Time) (wire.Events, error) {
	all := wire.Events{Schema: wire.SchemaEvents, MachinesCovered: len(ids), DroppedUntil: map[string]wire.Time{}, Events: []wire.Event{}}
	all.CoverageByMachine = map[string]wire.EventCoverage{}
	memory := 0
	for isFirst := true; isFirst || len(ids) > 0; isFirst = false {
		asked := ids[:min(len(ids), wire.MaxPageSize)]
		page, err := c.request[wire.Events](ctx, "POST", wire.PathEvents, wire.EventsRequest{MachineIDs: asked, Since: wire.Time{Time: since}})
		switch {
		case err != nil:
			return all, err
		case page.MachinesCovered < min(1, len(asked)), page.MachinesCovered > len(asked):
			return all, c.incompleteResponseError()
		}

		all.RecordedSince = page.RecordedSince
		if page.CoverageByMachine == nil {
			all.CoverageByMachine = nil
		}
		for _, id := range asked {
			if coverage, known := page.CoverageByMachine[id]; known && all.CoverageByMachine != nil {
				all.CoverageByMachine[id] = coverage
				memory += coverageBytes(coverage)
			}
			if until, dropped := page.DroppedUntil[id]; dropped {
				all.DroppedUntil[id] = until
			}
		}

		for _, e := range page.Events {
			if isFirst || e.Machine != "" { // each page repeats the plane's events
				all.Events = append(all.Events, e)
				memory += eventBytes + len(e.Machine) + len(e.Name) + len(e.Kind) + len(e.Detail)
			}
		}

		if err := checkListMemory(memory, "select fewer machines or a shorter time range"); err != nil {
			return all, err
		}
		ids = ids[page.MachinesCovered:]
	}

	all.SortByTime()
	return all, nil
}

// DeletedMachines returns the deleted machines that have events.
func (c *Client) DeletedMachines(ctx context.Context) (all []wire.FormerMachine, err error) {
	const maxPages = 100 // far more than a plane keeps
	after := ""
	for range maxPages {
		page, err := c.request[wire.DeletedMachines](ctx, "GET", wire.PathDeletedMachines+"?after="+url.QueryEscape(after), nil)
		all = append(all, page.Machines...)
		if err != nil || !page.HasMore || len(page.Machines) == 0 {
			return all, err
		}
		after = all[len(all)-1].ID
	}
	return nil, c.incompleteResponseError()
}
